package sqlconn

import (
	"context"

	"github.com/nines-go/nines/dbrouter/internal/statement"
	"github.com/nines-go/nines/internal/dialect"
)

// WriteObserver is told about the writes on the connections of a pool.
type WriteObserver interface {
	// MayWrite reports whether a query that returns rows may write. Exec always may.
	MayWrite(ctx context.Context, query string) bool
	// Wrote is called when something may have been committed, before the caller learns of it.
	Wrote()
}

// commits reports whether the observer must be told when a statement ends. It is called before the
// statement is sent.
func (p *Conn) commits(ctx context.Context, query string, exec bool) bool {
	if p.c.Writes == nil || !p.limited || !exec && !p.c.Writes.MayWrite(ctx, query) {
		return false
	}
	if p.tx == nil {
		return true
	}
	// After a COMMIT in the text, or DDL on MySQL, each statement commits by itself.
	p.tx.left = p.tx.left || !statement.KeepsTx(p.c.Dialect, query)
	return p.tx.left
}

// confirm returns an error if a commit that the driver has reported may be incomplete. When a
// cancellation ends its wait for a synchronous standby, PostgreSQL reports success and only warns.
func (p *Conn) confirm(ctx context.Context) error {
	if p.c.Dialect != dialect.Postgres || ctx.Err() == nil {
		return nil
	}
	return unconfirmedError{ctx.Err()}
}

func (p *Conn) wrote() {
	if p.c.Writes != nil {
		p.c.Writes.Wrote()
	}
}

// Raw calls fn with the driver's own connection, and applies the timeout of ctx on the server.
func (p *Conn) Raw(ctx context.Context, fn func(conn any) error) error {
	if err := p.limitOnServer(ctx); err != nil {
		return err
	}
	defer p.wrote()
	return fn(p.base)
}
