package connbudget

import (
	"context"

	"github.com/nines-go/nines/internal/nilcheck"
)

// A Pairing connects the handle of a program's pool with that of a pool for background work. Both
// handles embed one. It has no exported method, so it adds nothing to their API.
type Pairing struct {
	background DB         // set in the program's handle
	router     WriteNoter // set in the background handle if the program's belongs to a router

	isBackground bool
}

func (p *Pairing) ownPairing() *Pairing { return p }

type pairingHolder interface{ ownPairing() *Pairing }

// Pairable is a handle that embeds a Pairing.
type Pairable interface {
	DB
	pairingHolder
}

// A WriteNoter is the driver connection of a handle from package dbrouter.
type WriteNoter interface {
	// NoteWrite makes the router's later reads see what the master has committed so far.
	NoteWrite()
}

// Pair moves the background work of all parts that use program to background. Call it before either
// handle is in use.
func Pair(ctx context.Context, program, background Pairable) error {
	conn, err := program.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	program.ownPairing().background = background
	background.ownPairing().isBackground = true
	return conn.Raw(func(c any) error {
		background.ownPairing().router, _ = c.(WriteNoter)
		return nil
	})
}

// pairingOf returns the zero value for a handle that has no Pairing.
func pairingOf(db any) Pairing {
	if db, ok := db.(Pairable); ok && !nilcheck.IsNil(db) {
		return *db.ownPairing()
	}
	return Pairing{}
}

// HasBackground reports whether db has another pool for background work.
func HasBackground(db any) bool { return pairingOf(db).background != nil }

// IsBackgroundPool reports whether db is the second pool of another handle.
func IsBackgroundPool(db any) bool { return pairingOf(db).isBackground }

// BackgroundOf returns the pool for the background work of db, which is db itself by default.
func BackgroundOf[T any](db T) T {
	if background, ok := pairingOf(db).background.(T); ok {
		return background
	}
	return db
}

// For returns the pool on which the statements of ctx run: db or its background pool.
func For[T any](ctx context.Context, db T) T {
	if IsBackground(ctx) {
		return BackgroundOf(db)
	}
	return db
}

// noteWrite tells the program's router of a statement on the background pool db, as if the router
// had run it. A worker or a new leader then reads from no replica that is behind its claim.
func noteWrite(ctx context.Context, db DB) {
	if router := pairingOf(db).router; router != nil && !IsHousekeeping(ctx) {
		router.NoteWrite()
	}
}
