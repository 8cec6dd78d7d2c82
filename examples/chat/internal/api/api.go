package api

import (
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/cluster/ratelimit"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/examples/chat/internal/ldapdir"
	"github.com/nines-go/nines/examples/chat/internal/search"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/examples/chat/internal/web"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/mirror"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
)

const (
	maxBody      = 64 << 10
	writeTimeout = 5 * time.Minute
)

// Deps are the components that the API uses. All but the integrations are required.
type Deps struct {
	Config     func() *settings.Config // the current configuration
	Access     *Access
	Node       *cluster.Node
	DB         *dbrouter.Router
	Files      *filestore.Store
	Hub        *wsfanout.Hub
	Outbox     *outbox.Outbox
	Extensions *mirror.Mirror
	Limiter    func() *ratelimit.Limiter // counts failed sign-ins
	Log        *slog.Logger
	Version    string
	Demo       bool // allows signing in by name alone, and lifts the limits of a user

	LDAP   *ldapdir.Directory // nil if it is off
	Search *search.Index      // nil if it is off
}

// API serves the chat's page, calls and sockets.
type API struct {
	Deps
	routes   http.Handler
	sessions func(http.Handler) http.Handler // see inSession
	store    *store.Store
	service  settings.ServiceSettings // as they were at the start
	clients  clientAddresses

	present   *cache.Cache[[]string] // the users of each topic
	inPages   atomic.Pointer[extensions]
	passwords chan struct{} // a slot for each password that is being hashed
	pictures  chan struct{} // a slot for each preview that is being made
	posting   quota         // messages, by user

	serving admission
	stats   struct{ posts, repeats, uncertain, refused, uploads atomic.Int64 }
}

// New returns the API. It starts nothing.
func New(d Deps) (*API, error) {
	present, err := cache.New(cache.Config[[]string]{Node: d.Node, Name: "presence", TTL: presenceTTL, Load: d.Hub.Presence})
	if err != nil {
		return nil, err
	}

	service := d.Config().ServiceSettings
	s := &API{
		Deps:      d,
		store:     d.Access.store,
		service:   service,
		clients:   clientAddresses{service.Proxies()},
		present:   present,
		passwords: make(chan struct{}, 4),
		pictures:  make(chan struct{}, 2),
		posting:   quota{window: PostsWindow},
	}

	s.sessions = s.newSessions()
	s.routes = s.newRoutes()
	return s, nil
}

func (s *API) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.routes.ServeHTTP(w, r) }

// Stats counts requests since the start.
type Stats struct {
	Posts     int64 // accepted messages
	Repeats   int64 // of those, repetitions of an ID
	Uncertain int64 // posts that got status 503, for the client to repeat
	Refused   int64 // requests that got status 503 because the server was full
	InFlight  int   // requests being served
	Uploads   int64
}

// Stats returns the API's counters.
func (s *API) Stats() Stats {
	return Stats{
		Posts:     s.stats.posts.Load(),
		Repeats:   s.stats.repeats.Load(),
		Uncertain: s.stats.uncertain.Load(),
		Refused:   s.stats.refused.Load(),
		InFlight:  s.serving.count(),
		Uploads:   s.stats.uploads.Load(),
	}
}

func (s *API) newRoutes() http.Handler {
	calls := http.NewServeMux()
	calls.HandleFunc("GET /api/v4/config", s.clientConfig)
	calls.HandleFunc("POST /api/v4/users", s.inSession(s.signUp))
	calls.HandleFunc("POST /api/v4/users/login", s.inSession(s.signIn))
	calls.HandleFunc("POST /api/v4/users/logout", s.signOut)
	calls.HandleFunc("GET /api/v4/users", s.reading(s.names))
	calls.HandleFunc("GET /api/v4/users/me", s.signedIn(s.me))
	calls.HandleFunc("PUT /api/v4/users/me/password", s.signedIn(s.changePassword))
	calls.HandleFunc("DELETE /api/v4/users/me/sessions", s.signedIn(s.signOutEverywhere))
	calls.HandleFunc("GET /api/v4/rooms", s.reading(s.listRooms))
	calls.HandleFunc("POST /api/v4/rooms", s.signedIn(s.createRoom))
	calls.HandleFunc("POST /api/v4/directs", s.signedIn(s.createDirect))
	calls.HandleFunc("POST /api/v4/rooms/{room}/read", s.signedIn(s.markRead))
	calls.HandleFunc("GET /api/v4/rooms/{room}/messages", s.reading(s.listMessages))
	calls.HandleFunc("GET /api/v4/rooms/{room}/presence", s.reading(s.presence))
	calls.HandleFunc("GET /api/v4/search", s.reading(s.search))
	calls.HandleFunc("POST /api/v4/posts", s.signedIn(s.post))

	limited := s.fileLimiter()
	calls.HandleFunc("POST /api/v4/files", limited(s.signedIn(s.upload)))
	calls.HandleFunc("GET /api/v4/files/{key...}", limited(s.signedIn(s.download)))
	calls.HandleFunc("GET /api/v4/previews/{key...}", limited(s.signedIn(s.preview)))

	calls.HandleFunc("GET /api/v4/extensions", s.signedIn(s.listExtensions))
	calls.HandleFunc("GET /extensions/{id}/{sum}/{file...}", s.signedIn(s.extensionFile))
	calls.HandleFunc("/api/", func(w http.ResponseWriter, r *http.Request) { Fail(w, http.StatusNotFound, "there is no such call") })

	mux := http.NewServeMux()
	mux.Handle("/api/v4/", s.bounded(calls))
	mux.Handle("/extensions/", s.bounded(calls))
	mux.Handle("GET /ws.js", wsfanout.Script())
	mux.Handle("/", web.Handler())
	if s.Demo {
		mux.HandleFunc("POST /api/v4/demo/login", s.inSession(s.demoLogin))

		// An extension's imports cannot name the page's user. Anyone may sign in, so a session
		// would protect nothing.
		open := func(w http.ResponseWriter, r *http.Request) { s.extensionFile(w, r, store.User{}) }
		mux.Handle("GET /extensions/{id}/{sum}/{file...}", s.bounded(http.HandlerFunc(open)))
	}

	root := http.NewServeMux()
	// The hub checks origins itself. POST and OPTIONS are for clients that use server-sent events.
	for _, method := range []string{"GET", "POST", "OPTIONS"} {
		root.Handle(method+" /api/v4/websocket", s.Hub)
		root.Handle(method+" /ws", s.Hub)
	}
	root.Handle("/", s.logStrayHandshakes(s.SameOrigin(mux)))
	return s.logUntrustedProxies(root)
}

// Secure adds the security headers to the responses of next.
func (s *API) Secure(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		if s.clients.secure(r) {
			h.Set("Strict-Transport-Security", "max-age=31536000")
		}
		next.ServeHTTP(w, r)
	})
}
