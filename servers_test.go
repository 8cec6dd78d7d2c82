package nines_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
)

func TestRunServesSeveralListeners(t *testing.T) {
	certified := httptest.NewUnstartedServer(nil)
	certified.EnableHTTP2 = true
	certified.StartTLS()
	defer certified.Close()
	config := certified.TLS.Clone()
	config.NextProtos = nil

	addrs := make(chan string, 5)
	server := func(scheme string) *http.Server {
		s := &http.Server{
			Addr:    "127.0.0.1:0",
			Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Proto) }),
			BaseContext: func(l net.Listener) context.Context {
				addrs <- scheme + "://" + l.Addr().String()
				return context.Background()
			},
		}
		if scheme == "https" {
			s.TLSConfig = config
		}
		return s
	}
	own, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	plain := server("http")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		done <- nines.Run(ctx, nines.Config{
			Server: plain, Servers: []*http.Server{server("https"), plain, server("https")}, Listeners: []net.Listener{nil, own},
			ShutdownTimeout: time.Hour,
		})
	}()
	var protocols, urls []string
	for range 4 {
		url := <-addrs
		response, err := certified.Client().Get(url)
		require.NoError(t, err)
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		protocols, urls = append(protocols, string(body)), append(urls, url)
	}
	require.ElementsMatch(t, []string{"HTTP/1.1", "HTTP/1.1", "HTTP/2.0", "HTTP/2.0"}, protocols)
	require.Contains(t, urls, "http://"+own.Addr().String())
	certified.Client().CloseIdleConnections()
	cancel()
	require.NoError(t, <-done)
}

func TestNoServerStartsUnlessAllCanListen(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer taken.Close()
	log, first := make(journal, 10), &pipes{closed: make(chan struct{})}
	err = nines.Run(t.Context(), nines.Config{
		Servers: []*http.Server{{}, {Addr: taken.Addr().String()}}, Listeners: []net.Listener{first},
		Parts: []any{service{log, "jobs", nil}, closer{log}},
	})
	require.ErrorContains(t, err, taken.Addr().String())
	require.Equal(t, []string{"close"}, log.all())
	select {
	case <-first.closed:
	default:
		t.Fatal("the first listener is still open")
	}
}

func TestServersStopTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, start := make(journal, 10), time.Now()
		cfg := nines.Config{Parts: []any{service{log, "jobs", nil}}}
		for range 2 {
			listener := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
			server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				time.Sleep(3 * time.Second)
				log <- "request"
			})}
			server.RegisterOnShutdown(func() { log <- fmt.Sprint("stopping after ", time.Since(start)) })
			cfg.Servers, cfg.Listeners = append(cfg.Servers, server), append(cfg.Listeners, listener)
			go func() {
				client := &http.Client{Transport: &http.Transport{DialContext: listener.dial}}
				if response, err := client.Get(siteURL); assert.NoError(t, err) {
					assert.True(t, response.Close, "the server drains")
					assert.NoError(t, response.Body.Close())
				}
			}()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, nines.Run(ctx, cfg))
		require.Equal(t, []string{"stopping after 1s", "stopping after 1s", "request", "request", "jobs"}, log.all())
	})
}

// A hook such as func() { close(done) } panics if it runs twice.
func TestServerWithTwoListenersShutsDownOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, server := make(journal, 10), &http.Server{}
		server.RegisterOnShutdown(func() { log <- "hook" })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, nines.Run(ctx, nines.Config{
			Servers:   []*http.Server{server, server},
			Listeners: []net.Listener{&pipes{closed: make(chan struct{})}, &pipes{closed: make(chan struct{})}},
		}))
		synctest.Wait()
		require.Equal(t, []string{"hook"}, log.all())
	})
}
