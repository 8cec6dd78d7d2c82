package dialect

import (
	"context"
	"database/sql"
)

// AfterFailedCommit makes sure that conn has no open transaction. SQLite keeps one whose COMMIT was
// refused, which some drivers ignore. The next user of the connection would write into it.
func (d Dialect) AfterFailedCommit(ctx context.Context, conn *sql.Conn) {
	if d == SQLite {
		_, _ = conn.ExecContext(context.WithoutCancel(ctx), "ROLLBACK") // It fails if there is none.
	}
}
