package dbrouter_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"

	"github.com/jmoiron/sqlx"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/dbrouter/dbroutertest"
)

func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	r, err := dbrouter.Open(ctx, dbrouter.Config{
		DriverName: "sqlite", // for other drivers, also set MaxOpenConns and DataSourceReplicas
		DataSource: filepath.Join(dir, "app.db"),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close()

	if _, err := r.Master().ExecContext(ctx, "CREATE TABLE posts (id INTEGER PRIMARY KEY, text TEXT)"); err != nil {
		log.Fatal(err)
	}
	ctx, _ = dbrouter.WithSession(ctx) // once per request; Router.Middleware does this
	err = r.RunTx(ctx, nil, func(tx *sqlx.Tx) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO posts (text) VALUES (?)", "hello")
		return err
	})
	if err != nil {
		log.Fatal(err)
	}

	var posts []struct {
		ID   int
		Text string
	}
	// Without a session, a lagging replica might not have the new row yet.
	if err := r.Replica().SelectContext(ctx, &posts, "SELECT id, text FROM posts"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(posts)
	// Output: [{1 hello}]
}

// A token continues a session in another process. Send it with the message that announces the
// change.
func ExampleSession_Token() {
	ctx := context.Background()
	db := dbroutertest.New(1) // a real program fills in a Config with its data sources
	cfg := db.Config()
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.TokenKey = []byte("32 random bytes, on all servers.")
	here, err := dbrouter.Open(ctx, cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer here.Close()
	there, err := dbrouter.Open(ctx, cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer there.Close()

	writing, session := dbrouter.WithSession(ctx)
	if _, err := here.Master().ExecContext(writing, "INSERT INTO posts VALUES ('hello')"); err != nil {
		log.Fatal(err)
	}
	token, err := session.Token(writing)
	if err != nil {
		log.Fatal(err)
	}

	reading := dbrouter.WithToken(ctx, token)
	var row struct{ Server, Writes int }
	if err := there.Replica().GetContext(reading, &row, "SELECT count(*) FROM posts"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(row.Writes)
	// Output: 1
}

// Each request of a browser sees the writes of the previous one, on any node.
func ExampleRouter_Middleware() {
	cfg := dbroutertest.New(1).Config()
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.TokenKey = []byte("32 random bytes, on all servers.")
	r, err := dbrouter.Open(context.Background(), cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close()
	mux := http.NewServeMux()
	mux.HandleFunc("POST /posts", func(w http.ResponseWriter, req *http.Request) {
		if _, err := r.Master().ExecContext(req.Context(), "INSERT INTO posts VALUES ('hello')"); err != nil {
			http.Error(w, "not now", http.StatusServiceUnavailable)
		}
	})
	answer := httptest.NewRecorder()
	r.Middleware(mux).ServeHTTP(answer, httptest.NewRequest("POST", "https://example.com/posts", nil))
	for _, c := range answer.Result().Cookies() {
		fmt.Println(c.Name, c.Secure, c.HttpOnly)
	}
	// Output: dbrouter_token true true
}

// The session also covers the subdomains of a site.
func ExampleRouter_MiddlewareWith() {
	cfg := dbroutertest.New(1).Config()
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.TokenKey = []byte("32 random bytes, on all servers.")
	r, err := dbrouter.Open(context.Background(), cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close()
	sessions := r.MiddlewareWith(dbrouter.MiddlewareOptions{CookieDomain: "example.com"})
	handler := sessions(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if _, err := r.DB().ExecContext(req.Context(), "INSERT INTO posts VALUES ('hello')"); err != nil {
			http.Error(w, "not now", http.StatusServiceUnavailable)
		}
	}))
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, httptest.NewRequest("POST", "/posts", nil))
	for _, c := range response.Result().Cookies() {
		fmt.Println(c.Name, c.Domain)
	}
	// Output: dbrouter_token example.com
}
