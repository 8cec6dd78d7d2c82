package recipes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/mcp"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/internal/timing"
)

// mountMCP serves a tool that counts the calls of each session in memory. The tool first pings its
// client, whose response is another HTTP request that must find the same node.
func mountMCP(app *ha.App, mux *http.ServeMux) error {
	server := mcp.NewServer(&mcp.Implementation{Name: "counter"}, &mcp.ServerOptions{
		GetSessionID: func() string { return newSessionID(app) },
	})
	var counts sync.Map
	count := func(ctx context.Context, req *mcp.CallToolRequest, _ struct{}) (*mcp.CallToolResult, any, error) {
		n, _ := counts.LoadOrStore(req.Session.ID(), new(atomic.Int64))
		text := &mcp.TextContent{Text: fmt.Sprint(n.(*atomic.Int64).Add(1))}
		return &mcp.CallToolResult{Content: []mcp.Content{text}}, nil, req.Session.Ping(ctx, nil)
	}
	mcp.AddTool(server, &mcp.Tool{Name: "count"}, count)
	handler, err := routeSessions(app, mcp.NewStreamableHTTPHandler(func(*http.Request) *mcp.Server { return server }, nil))
	mux.Handle("/mcp", handler)
	return err
}

type session struct {
	*mcp.ClientSession
	calls int
}

func (s *session) count(t *testing.T) error {
	result, err := s.CallTool(timing.Context(t), &mcp.CallToolParams{Name: "count"})
	if err == nil {
		s.calls++
		require.Equal(t, fmt.Sprint(s.calls), result.Content[0].(*mcp.TextContent).Text)
	}
	return err
}

// A relayedStream sends a session's first event stream straight to one node, so that the end of that
// node is sure to break the streams of sessions that survive it.
type relayedStream struct {
	addr    string
	streams atomic.Int64 // that have got a response
}

func (s *relayedStream) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		defer s.streams.Add(1)
		if s.streams.Load() == 0 {
			r = r.Clone(r.Context())
			r.URL.Host = s.addr
		}
	}
	return http.DefaultTransport.RoundTrip(r)
}

func TestSessions(t *testing.T) {
	g := startRig(t, "sessions")
	client := mcp.NewClient(&mcp.Implementation{Name: "test"}, nil)
	sessions := map[string]*session{} // by node
	connect := func() {
		transport := &mcp.StreamableClientTransport{Endpoint: g.url + "/mcp"}
		if relay := g.nodes[killed]; !relay.Exited() {
			transport.HTTPClient = &http.Client{Transport: &relayedStream{addr: relay.Addr}}
		}
		s, err := client.Connect(t.Context(), transport, nil)
		require.NoError(t, err)
		t.Cleanup(func() { s.Close() })
		if node, _, _ := strings.Cut(s.ID(), "."); sessions[node] == nil {
			sessions[node] = &session{ClientSession: s}
		}
	}
	g.killAndRoll(func(ended string) {
		if lost := sessions[ended]; ended != "" {
			delete(sessions, ended)
			timing.Eventually(t, func() bool {
				req := must(http.NewRequest("POST", g.url+"/mcp", nil))
				req.Header.Set("Mcp-Session-Id", lost.ID())
				res := must(http.DefaultClient.Do(req))
				res.Body.Close()
				return res.StatusCode == http.StatusNotFound
			})
			// The client has already closed the session if its event stream failed to reconnect.
			timing.Eventually(t, func() bool {
				err := lost.count(t)
				require.Error(t, err)
				return errors.Is(err, mcp.ErrSessionMissing) || errors.Is(err, mcp.ErrConnectionClosed)
			})
			connect()
		}
		for attempt := 0; ended == "" && len(sessions) < len(g.nodes); attempt++ {
			require.Less(t, attempt, 100, "a node gets no sessions")
			for range rand.N(len(g.nodes)) { // A handshake may take a whole round of the balancer.
				call("GET", g.url+"/id", "")
			}
			connect()
		}
		for _, s := range sessions {
			for range g.nodes {
				require.NoError(t, s.count(t))
			}
		}
	})
}
