package proxycheck_test

import (
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/proxycheck"
)

func FuzzLocal(f *testing.F) {
	f.Add("app", []byte{127, 0, 0, 1}, "For")
	f.Add("localhost:80", []byte{192, 0, 2, 1}, "")
	f.Add("[::1]", netip.MustParseAddr("::ffff:127.0.0.2").AsSlice(), "host_name")
	f.Fuzz(func(t *testing.T, label string, ip []byte, suffix string) {
		isLocal := func(change func(*http.Request)) bool {
			r := &http.Request{ProtoMajor: 2, RemoteAddr: "127.0.0.1:1", Host: "localhost", Header: http.Header{}}
			change(r)
			return proxycheck.Local(r) == nil
		}
		require.True(t, isLocal(func(*http.Request) {}))
		require.False(t, isLocal(func(r *http.Request) { r.Header.Set("x_forwarded_"+suffix, "") }))
		if addr, ok := netip.AddrFromSlice(ip); ok {
			from := netip.AddrPortFrom(addr, 1).String()
			require.Equal(t, addr.Unmap().IsLoopback(), isLocal(func(r *http.Request) { r.RemoteAddr = from }))
		}
		// A name in another domain is not local, whatever it starts with. A port, a zone or a path
		// would end the name before the domain.
		name := label + ".example.com"
		byHost := isLocal(func(r *http.Request) { r.Host = name })
		byOrigin := isLocal(func(r *http.Request) { r.Header.Set("Origin", "http://"+name) })
		if !strings.ContainsAny(label, ":%/?#") {
			require.False(t, byHost || byOrigin)
		}
	})
}
