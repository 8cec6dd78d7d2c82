package main

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"database/sql"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"
)

type server struct {
	db       *sql.DB
	password string
	statuses sync.Map // a cache of the table, by user

	tickets sync.Map // the user of each ticket
	mu      sync.Mutex
	signIns map[string]int         // attempts in the current minute, by user
	sockets map[chan []byte]string // the user of each socket
}

func (s *server) routes() *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("POST /sign-in/{user}", handler(s.signIn))
	mux.Handle("GET /socket", handler(s.socket))
	mux.Handle("POST /messages/{user}", handler(s.send))
	mux.Handle("GET /status/{user}", handler(s.status))
	mux.Handle("PUT /status/{user}", handler(s.setStatus))
	return mux
}

// signIn responds with a ticket that opens one socket within a minute. A user has five attempts a
// minute.
func (s *server) signIn(w http.ResponseWriter, r *http.Request) error {
	user := r.PathValue("user")
	s.mu.Lock()
	s.signIns[user]++
	attempts := s.signIns[user]
	s.mu.Unlock()
	if attempts == 1 {
		time.AfterFunc(time.Minute, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.signIns, user)
		})
	}
	if attempts > 5 {
		return refusal(http.StatusTooManyRequests)
	}

	if subtle.ConstantTimeCompare([]byte(r.FormValue("password")), []byte(s.password)) != 1 {
		return refusal(http.StatusForbidden)
	}

	ticket := rand.Text()
	s.tickets.Store(ticket, user)
	time.AfterFunc(time.Minute, func() { s.tickets.Delete(ticket) })
	io.WriteString(w, ticket)
	return nil
}

// socket sends the user's messages over a WebSocket, each as {"text":"..."}.
func (s *server) socket(w http.ResponseWriter, r *http.Request) error {
	user, ok := s.tickets.LoadAndDelete(r.FormValue("ticket"))
	if !ok {
		return refusal(http.StatusForbidden)
	}

	queue := make(chan []byte, 100)
	s.mu.Lock()
	s.sockets[queue] = user.(string)
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sockets, queue)
	}()

	conn, err := websocket.Accept(w, r, nil)
	if err != nil {
		return nil // Accept has responded.
	}
	defer conn.CloseNow()
	ctx := conn.CloseRead(context.Background()) // ends when the client leaves

	for {
		select {
		case <-ctx.Done():
			return nil
		case data := <-queue:
			if deliver(ctx, conn, data) != nil {
				return nil
			}
		}
	}
}

// deliver returns once the client has read the message.
func deliver(ctx context.Context, conn *websocket.Conn, data []byte) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return errors.Join(conn.Write(ctx, websocket.MessageText, data), conn.Ping(ctx))
}

// send stores a message and passes it to the user's sockets.
func (s *server) send(w http.ResponseWriter, r *http.Request) error {
	ctx := r.Context()
	user := r.PathValue("user")
	text := r.FormValue("text")
	data, err := json.Marshal(map[string]string{"text": text})
	if err != nil {
		return err
	}

	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, `INSERT INTO messages VALUES ($1, $2)`, user, text); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for queue, owner := range s.sockets {
		if owner == user && len(queue) < cap(queue) {
			queue <- data
		}
	}
	return nil
}

// status responds with a user's status, from the cache if it is there.
func (s *server) status(w http.ResponseWriter, r *http.Request) error {
	user := r.PathValue("user")
	if status, ok := s.statuses.Load(user); ok {
		return json.NewEncoder(w).Encode(status)
	}

	var status string
	err := s.db.QueryRowContext(r.Context(), `SELECT status FROM statuses WHERE name = $1`, user).Scan(&status)
	if errors.Is(err, sql.ErrNoRows) {
		return refusal(http.StatusNotFound)
	} else if err != nil {
		return err
	}

	s.statuses.Store(user, status)
	return json.NewEncoder(w).Encode(status)
}

// setStatus stores a user's status, and removes the old one from the cache.
func (s *server) setStatus(w http.ResponseWriter, r *http.Request) error {
	const upsert = `INSERT INTO statuses VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET status = $2`
	user := r.PathValue("user")
	if _, err := s.db.ExecContext(r.Context(), upsert, user, r.FormValue("text")); err != nil {
		return err
	}
	s.statuses.Delete(user)
	return nil
}

// report records the number of messages. It should run once per interval.
func (s *server) report(ctx context.Context) error {
	_, err := s.db.ExecContext(ctx, `INSERT INTO reports SELECT now(), count(*) FROM messages`)
	return err
}

// A refusal is an error that selects the status of the response.
type refusal int

func (r refusal) Error() string { return http.StatusText(int(r)) }

// A handler responds to a refusal with its status, and to any other error with status 503.
type handler func(http.ResponseWriter, *http.Request) error

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, 64<<10)
	if err := r.ParseForm(); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	} else if err := h(w, r); err != nil {
		status, ok := errors.AsType[refusal](err)
		if !ok {
			log.Print(err)
			status = http.StatusServiceUnavailable
		}
		http.Error(w, status.Error(), int(status))
	}
}
