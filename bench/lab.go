package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/jmoiron/sqlx"

	"github.com/nines-go/nines/internal/testrig/lab"
)

// labTB is enough of a test for package lab, which starts the servers.
type labTB struct {
	testing.TB
	ends []func()
}

func (t *labTB) Helper()                    {}
func (t *labTB) Context() context.Context   { return context.Background() }
func (t *labTB) Cleanup(fn func())          { t.ends = append(t.ends, fn) }
func (t *labTB) Name() string               { return "bench" }
func (t *labTB) Log(args ...any)            { fmt.Fprintln(os.Stderr, args...) }
func (t *labTB) Logf(f string, args ...any) { fmt.Fprintf(os.Stderr, f+"\n", args...) }
func (t *labTB) Skip(args ...any)           { t.Skipf("%s", fmt.Sprint(args...)) }
func (t *labTB) Skipf(f string, args ...any) {
	t.Fatalf(f+": install it with NINES_ENGINES=all make setup", args...)
}
func (t *labTB) Fatalf(f string, args ...any) { panic(labError{fmt.Errorf(f, args...)}) }
func (t *labTB) Errorf(f string, args ...any) { t.Logf(f, args...) }

// A labError is the panic with which a labTB ends a measurement.
type labError struct{ error }

// recoverLab turns a labError into *err. It must be deferred.
func recoverLab(err *error) {
	switch v := recover().(type) {
	case nil:
	case labError:
		*err = v.error
	default:
		panic(v)
	}
}

func (t *labTB) TempDir() string {
	dir, err := os.MkdirTemp(lab.ScratchBase(), "bench-")
	if err != nil {
		panic(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func (t *labTB) end() {
	for _, end := range slices.Backward(t.ends) {
		end()
	}
	t.ends = nil
}

func (t *labTB) database(kind string) (driver, dsn string) {
	switch kind {
	case "postgres":
		return lab.Database(t)
	case "pgx":
		_, dsn = lab.Database(t)
		return "pgx", dsn
	case "mysql":
		return lab.MySQL8(t)
	case "mariadb":
		return lab.MySQL(t)
	}
	return lab.SQLite(t)
}

// jobsDatabase returns a fresh database, with a pool that both parties get alike.
func jobsDatabase(t *labTB, kind string) (db *sqlx.DB, dsn string) {
	driver, dsn := t.database(kind)
	db, err := sqlx.Open(driver, dsn)
	if err != nil {
		panic(err)
	}
	db.SetMaxIdleConns(10)
	if driver == "sqlite" {
		db.SetMaxOpenConns(1)
	}
	t.Cleanup(func() { db.Close() })
	return db, dsn
}
