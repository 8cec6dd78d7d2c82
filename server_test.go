package nines_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime/multipart"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
)

// pipes is a listener in memory, so that the real server and client can run in simulated time.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case p.conns <- server:
		return client, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error   { p.once.Do(func() { close(p.closed) }); return nil }
func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

// A site is a call of Run whose shutdown begins after one second.
type site struct {
	*http.Client
	wait func() (took time.Duration, err error) // from the beginning of the shutdown
}

const siteURL = "http://site.test/"

// streamLimit is how long an endless stream may delay a shutdown that has 25 s.
const streamLimit = 17 * time.Second

// serve runs test against handler over HTTP/1.1 and HTTP/2.
func serve(t *testing.T, delay time.Duration, handler http.HandlerFunc, test func(*testing.T, site)) {
	serveWith(t, nines.Config{DrainDelay: delay}, handler, test)
}

func serveWith(t *testing.T, cfg nines.Config, handler http.HandlerFunc, test func(*testing.T, site)) {
	for _, version := range []int{1, 2} {
		t.Run(fmt.Sprint("HTTP", version), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Second) // Over HTTP/2, a handler can outlive its broken stream and Run.
				var protocols http.Protocols
				protocols.SetHTTP1(version == 1)
				protocols.SetUnencryptedHTTP2(version == 2)
				listener := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
				client := &http.Client{Transport: &http.Transport{DialContext: listener.dial, Protocols: &protocols}}
				defer client.CloseIdleConnections()
				begins := time.Now().Add(time.Second)
				ctx, cancel := context.WithDeadline(t.Context(), begins)
				defer cancel()
				var took time.Duration
				var err error
				done := make(chan struct{})
				go func() {
					defer close(done)
					cfg.Server, cfg.Listener = &http.Server{Handler: handler, Protocols: &protocols}, listener
					err = nines.Run(ctx, cfg)
					took = time.Since(begins)
				}()
				wait := func() (time.Duration, error) { <-done; return took, err }
				defer wait()
				test(t, site{client, wait})
			})
		})
	}
}

func (s site) get(t *testing.T, url string) (body string, err error) {
	res, err := s.Get(url)
	require.NoError(t, err)
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	return string(b), err
}

func (s site) requireStopsWithin(t *testing.T, limit time.Duration) {
	t.Helper()
	took, err := s.wait()
	require.NoError(t, err)
	require.Less(t, took, limit)
}

func TestResponsesDuringTheDrainCloseTheirConnections(t *testing.T) {
	handler := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			time.Sleep(2 * time.Second)
		}
		if r.URL.Path != "/empty" {
			fmt.Fprint(w, "body")
		}
	}
	for name, c := range map[string]struct {
		pause time.Duration
		path  string
	}{"idle": {2 * time.Second, ""}, "empty": {2 * time.Second, "empty"}, "in flight": {0, "slow"}} {
		t.Run(name, func(t *testing.T) {
			serve(t, 5*time.Second, handler, func(t *testing.T, s site) {
				dials, transport := 0, s.Transport.(*http.Transport)
				dial := transport.DialContext
				transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
					dials++
					return dial(ctx, network, addr)
				}
				get := func(path string) int {
					_, err := s.get(t, siteURL+path)
					require.NoError(t, err)
					synctest.Wait()
					return dials
				}
				get("")
				time.Sleep(c.pause)
				require.Equal(t, 1, get(c.path), "the drain leaves an idle connection open")
				require.Equal(t, 2, get(""))
				require.Equal(t, 3, get(""))
			})
		})
	}
}

func TestShutdownBreaksEndlessEventStreams(t *testing.T) {
	for name, loop := range map[string]func(http.ResponseWriter, *http.Request){
		"silent": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"busy": func(w http.ResponseWriter, r *http.Request) {
			for ; r.Context().Err() == nil; time.Sleep(100 * time.Millisecond) {
				fmt.Fprint(w, "data: x\n\n")
				w.(http.Flusher).Flush()
			}
		},
		"CloseNotify": func(w http.ResponseWriter, _ *http.Request) {
			<-w.(interface{ CloseNotify() <-chan bool }).CloseNotify()
		},
	} {
		t.Run(name, func(t *testing.T) {
			serve(t, 0, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream; charset=utf-8")
				w.(http.Flusher).Flush()
				loop(w, r)
				assert.Equal(t, context.Canceled, context.Cause(r.Context()), "httputil.ReverseProxy logs any other cause")
			}, func(t *testing.T, s site) {
				_, err := s.get(t, siteURL)
				require.Error(t, err, "a stream that is cut must not look complete")
				s.requireStopsWithin(t, streamLimit)
			})
		})
	}
}

func TestShutdownFinishesAStreamThatEndsInTime(t *testing.T) {
	for _, mediaType := range []string{"text/event-stream", "application/x-ndjson"} {
		serve(t, 0, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", mediaType)
			for i := 0; i < 150 && r.Context().Err() == nil; i++ {
				fmt.Fprint(w, "x")
				w.(http.Flusher).Flush()
				time.Sleep(100 * time.Millisecond)
			}
		}, func(t *testing.T, s site) {
			body, err := s.get(t, siteURL)
			require.NoError(t, err)
			require.Len(t, body, 150)
			s.requireStopsWithin(t, 15*time.Second)
		})
	}
}

func TestProgramCanEndItsStreamsAtOnce(t *testing.T) {
	serve(t, 0, func(w http.ResponseWriter, r *http.Request) {
		stopping := make(chan struct{})
		r.Context().Value(http.ServerContextKey).(*http.Server).RegisterOnShutdown(func() { close(stopping) })
		w.(http.Flusher).Flush()
		<-stopping
	}, func(t *testing.T, s site) {
		_, err := s.get(t, siteURL)
		require.NoError(t, err)
		s.requireStopsWithin(t, 2*time.Second)
	})
}

func TestResponseThatIsCutBreaksForAnHTTP10Client(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{
		"silent stream": func(w http.ResponseWriter, r *http.Request) {
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		},
		"busy stream": func(w http.ResponseWriter, _ *http.Request) {
			for http.NewResponseController(w).Flush() == nil {
				w.Write(make([]byte, 8<<10))
				time.Sleep(10 * time.Millisecond)
			}
		},
		"export": func(w http.ResponseWriter, r *http.Request) {
			w.Write(make([]byte, 64<<10))
			<-r.Context().Done()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			ctx, stop := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			defer wg.Wait()
			defer stop()
			wg.Go(func() {
				_ = nines.Run(ctx, nines.Config{Server: &http.Server{Handler: handler}, Listener: listener, ShutdownTimeout: 6 * time.Second})
			})

			conn, err := net.Dial("tcp", listener.Addr().String())
			require.NoError(t, err)
			defer conn.Close()
			fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
			_, err = conn.Read(make([]byte, 1))
			require.NoError(t, err)

			stop()
			_, err = io.Copy(io.Discard, conn)
			require.Error(t, err)
		})
	}
}

func TestFlushedResponseWithALengthHasTheWholeStep(t *testing.T) {
	serveWith(t, nines.Config{ShutdownTimeout: 3 * time.Second}, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "2")
		fmt.Fprint(w, "a")
		w.(http.Flusher).Flush()
		time.Sleep(2400 * time.Millisecond) // The shutdown begins after 1 s, and the step takes 2 s.
		fmt.Fprint(w, "b")
	}, func(t *testing.T, s site) {
		body, err := s.get(t, siteURL)
		require.NoError(t, err)
		require.Equal(t, "ab", body)
	})
}

func TestShutdownEndsAnEventStreamThatIsNotRead(t *testing.T) {
	serve(t, 0, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for err := error(nil); err == nil; {
			_, err = w.Write(make([]byte, 1<<20))
		}
	}, func(t *testing.T, s site) {
		res, err := s.Get(siteURL)
		require.NoError(t, err)
		defer res.Body.Close()
		s.requireStopsWithin(t, streamLimit)
	})
}

func TestShutdownBreaksASilentResponse(t *testing.T) {
	for _, mediaType := range []string{"", "text/plain", "application/json", "multipart/x-mixed-replace"} {
		serve(t, 0, func(w http.ResponseWriter, r *http.Request) {
			if mediaType != "" {
				w.Header().Set("Content-Type", mediaType)
			}
			fmt.Fprintln(w, "{}")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}, func(t *testing.T, s site) {
			body, err := s.get(t, siteURL)
			require.Equal(t, "{}\n", body)
			require.Error(t, err, "a stalled download must not look complete")
			s.requireStopsWithin(t, streamLimit)
		})
	}
}

func TestShutdownEndsAnEventStreamWithoutAHeader(t *testing.T) {
	serve(t, 0, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, func(t *testing.T, s site) {
		req, err := http.NewRequest("GET", siteURL, nil)
		require.NoError(t, err)
		req.Header.Set("Accept", "text/event-stream")
		_, err = s.Do(req)
		require.Error(t, err)
		s.requireStopsWithin(t, streamLimit)
	})
}

func TestDrainMakesAProcessWithoutANodeUnready(t *testing.T) {
	serve(t, 5*time.Second, func(w http.ResponseWriter, r *http.Request) {
		nines.Health(nil).ServeHTTP(w, r)
	}, func(t *testing.T, s site) {
		status := func(route string) int {
			res, err := s.Get(siteURL + route)
			require.NoError(t, err)
			defer res.Body.Close()
			return res.StatusCode
		}
		require.Equal(t, 200, status("readyz"))
		time.Sleep(2 * time.Second)
		require.Equal(t, []int{503, 503, 200}, []int{status("readyz"), status("healthz?verbose"), status("livez")})
	})
}

// reportProgress flushes a line, and another one after ten seconds of work.
func reportProgress(w http.ResponseWriter, r *http.Request) {
	fmt.Fprintln(w, "working")
	w.(http.Flusher).Flush()
	select {
	case <-time.After(10 * time.Second):
		fmt.Fprintln(w, "done")
	case <-r.Context().Done():
	}
}

func TestShutdownFinishesACommandThatReportsProgress(t *testing.T) {
	serve(t, 0, reportProgress, func(t *testing.T, s site) {
		res, err := s.Post(siteURL, "", nil)
		require.NoError(t, err)
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		require.Equal(t, "working\ndone\n", string(body))
	})
}

// An HTTP/1.0 client, such as nginx by default, takes a closed connection for the end of the body.
func TestShutdownFinishesAResponseThatCannotLookBroken(t *testing.T) {
	serve(t, 0, reportProgress, func(t *testing.T, s site) {
		transport := s.Transport.(*http.Transport)
		if !transport.Protocols.HTTP1() {
			return
		}
		conn, err := transport.DialContext(t.Context(), "", "")
		require.NoError(t, err)
		defer conn.Close()
		fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
		response, err := io.ReadAll(conn)
		require.NoError(t, err)
		require.Contains(t, string(response), "working\ndone\n")
	})
}

func TestShutdownWaitsForASlowClient(t *testing.T) {
	const size = 8 << 20 // more than the buffers hold
	serve(t, 0, func(w http.ResponseWriter, _ *http.Request) {
		w.(http.Flusher).Flush()
		_, err := w.Write(make([]byte, size))
		assert.NoError(t, err)
	}, func(t *testing.T, s site) {
		res, err := s.Get(siteURL)
		require.NoError(t, err)
		defer res.Body.Close()
		time.Sleep(10 * time.Second)
		n, err := io.Copy(io.Discard, res.Body)
		require.NoError(t, err)
		require.EqualValues(t, size, n)
	})
}

func TestShutdownFinishesSlowRequests(t *testing.T) {
	for name, c := range map[string]struct {
		header, value string
		flush         bool
		pause         time.Duration
	}{
		"computation":             {"Content-Type", "text/plain", false, 5 * time.Second},
		"steady download":         {"Content-Type", "application/json", true, 2 * time.Second},
		"stalled JSON":            {"Content-Type", "application/json", true, 5 * time.Second},
		"stalled text":            {"Content-Type", "text/plain", true, 5 * time.Second},
		"stalled without a type":  {"X-Note", "none", true, 5 * time.Second},
		"download of a size":      {"Content-Length", "3", true, 5 * time.Second},
		"attachment":              {"Content-Disposition", "attachment", true, 5 * time.Second},
		"page with an early head": {"Content-Type", "text/html; charset=utf-8", true, 5 * time.Second},
		"stalled export":          {"Content-Type", "text/csv", true, 5 * time.Second},
		"stalled archive":         {"Content-Type", "application/zip", true, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			serve(t, 0, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set(c.header, c.value)
				for range 3 {
					if time.Sleep(c.pause); r.Context().Err() != nil {
						return
					}
					if fmt.Fprint(w, "x"); c.flush {
						w.(http.Flusher).Flush()
					}
				}
			}, func(t *testing.T, s site) {
				body, err := s.get(t, siteURL)
				require.NoError(t, err)
				require.Equal(t, "xxx", body)
				s.requireStopsWithin(t, 25*time.Second)
			})
		})
	}
}

func TestShutdownFinishesASlowUpload(t *testing.T) {
	serve(t, 0, func(w http.ResponseWriter, r *http.Request) {
		out := http.NewResponseController(w)
		assert.NoError(t, out.EnableFullDuplex())
		assert.NoError(t, out.Flush())
		body, err := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %v %v", body, err, r.Context().Err())
	}, func(t *testing.T, s site) {
		upload, source := io.Pipe()
		go func() {
			fmt.Fprint(source, "a")
			time.Sleep(10 * time.Second)
			fmt.Fprint(source, "b")
			source.Close()
		}()
		res, err := s.Post(siteURL, "text/plain", upload)
		require.NoError(t, err)
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		require.Equal(t, "ab <nil> <nil>", string(body))
	})
}

func TestStuckRequestIsCanceledAndReported(t *testing.T) {
	serve(t, 0, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, func(t *testing.T, s site) {
		_, err := s.Get(siteURL)
		require.Error(t, err)
		took, err := s.wait()
		require.ErrorContains(t, err, "stop HTTP server")
		require.Less(t, took, 17*time.Second)
	})
}

func TestHandlerKeepsTheFeaturesOfTheServer(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	serve(t, 0, func(w http.ResponseWriter, r *http.Request) {
		_, hijacker := w.(http.Hijacker)
		_, readerFrom := w.(io.ReaderFrom)
		_, pusher := w.(http.Pusher)
		assert.Equal(t, []bool{r.ProtoMajor == 1, r.ProtoMajor == 1, r.ProtoMajor == 2}, []bool{hijacker, readerFrom, pusher})
		assert.NoError(t, r.ParseMultipartForm(0))
		_, err := io.Copy(w, io.LimitReader(strings.NewReader("stored"), 6))
		assert.NoError(t, err)
	}, func(t *testing.T, s site) {
		var form bytes.Buffer
		writer := multipart.NewWriter(&form)
		file, err := writer.CreateFormFile("file", "a.txt")
		require.NoError(t, err)
		fmt.Fprint(file, "content")
		require.NoError(t, writer.Close())
		res, err := s.Post(siteURL, writer.FormDataContentType(), &form)
		require.NoError(t, err)
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		require.Equal(t, "stored", string(body))
		s.requireStopsWithin(t, 3*time.Second)
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, left, "the server removes the files of the form")
	})
}
