// This is a notification server that works only as one process. See ../README.md.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"log"
	"net/http"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
)

const schema = `
CREATE TABLE IF NOT EXISTS messages (recipient text NOT NULL, body text NOT NULL);
CREATE TABLE IF NOT EXISTS statuses (name text PRIMARY KEY, status text NOT NULL);
CREATE TABLE IF NOT EXISTS reports (at timestamptz NOT NULL, messages bigint NOT NULL)`

func main() {
	ctx := context.Background()
	interval := must(time.ParseDuration(cmp.Or(os.Getenv("REPORT_INTERVAL"), "1m")))
	s := &server{db: must(sql.Open("pgx", os.Getenv("DB"))), password: os.Getenv("PASSWORD")}
	s.db.SetMaxOpenConns(10)
	s.db.SetMaxIdleConns(10)
	if s.password == "" {
		log.Fatal("set PASSWORD to the password with which users sign in")
	}

	mux := s.routes()
	web := &http.Server{
		Addr:              cmp.Or(os.Getenv("ADDR"), "localhost:8080"),
		Handler:           mux,
		ReadHeaderTimeout: 5 * time.Second,
	}

	must(s.db.ExecContext(ctx, schema))

	s.sockets = map[chan []byte]string{}
	s.signIns = map[string]int{}

	go func() {
		for range time.Tick(interval) {
			if err := s.report(ctx); err != nil {
				log.Print(err)
			}
		}
	}()

	mux.HandleFunc("/readyz", func(http.ResponseWriter, *http.Request) {})
	check(web.ListenAndServe())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
