package connbudget

import (
	"context"
	"crypto/tls"
	"database/sql"
	"net"
)

// A pgConn is a *pgconn.PgConn.
type pgConn interface {
	IsClosed() bool
	Conn() net.Conn
}

// SkipDrain shortens the cleanup of a *pgconn.PgConn that pgx has given up, and leaves any other
// value alone. pgx cancels the statement, and then reads for up to 15 s until the server hangs up,
// which a silent one never does. The connection keeps its place in a pgxpool meanwhile.
//
// Only the reading side is shut, since a pooler drops the cancel request of a client that has gone.
func SkipDrain(conn any) {
	pg, ok := conn.(pgConn)
	if !ok || !pg.IsClosed() {
		return
	}

	socket := pg.Conn()
	if encrypted, ok := socket.(*tls.Conn); ok {
		socket = encrypted.NetConn()
	}
	if half, ok := socket.(interface{ CloseRead() error }); ok {
		_ = half.CloseRead() // It fails if pgx has finished.
	}
}

// giveBack returns a connection to its pool after a statement that ctx may have interrupted. It is
// not for transactions: database/sql may then be closing the connection, beside which Raw panics.
func giveBack(ctx context.Context, conn *sql.Conn) {
	if ctx.Err() != nil {
		_ = conn.Raw(func(c any) error {
			SkipDrain(PgConnOf(c))
			return nil
		})
	}
	_ = conn.Close()
}
