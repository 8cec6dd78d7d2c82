// Package cloudtest holds the tests that azurestore and gcsstore share.
package cloudtest

import (
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
)

// Proxy stands before an emulator, and can change its responses.
type Proxy struct {
	httputil.ReverseProxy
	hook atomic.Pointer[func(*http.Response) error]
}

// NewProxy returns a Proxy for the emulator at host:port.
func NewProxy(addr string) *Proxy {
	p := &Proxy{ReverseProxy: *httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})}
	p.Transport = &http.Transport{DisableCompression: true}
	p.ErrorLog = log.New(io.Discard, "", 0)
	p.FlushInterval = -1
	p.ModifyResponse = func(r *http.Response) error {
		if hook := p.hook.Load(); hook != nil {
			return (*hook)(r)
		}
		return nil
	}
	return p
}

// OnResponse passes each response to hook. If that fails, the client gets status 502 instead.
func (p *Proxy) OnResponse(t *testing.T, hook func(*http.Response) error) {
	p.hook.Store(&hook)
	t.Cleanup(func() { p.hook.Store(nil) })
}
