package store

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/jmoiron/sqlx"
)

// MaxSessions is how many sessions a user has; one more ends the oldest.
const MaxSessions = 20

// Session is the session of a signed-in user. Its User has no Password.
type Session struct {
	User
	ExpiresAt int64 `db:"expires_at"` // milliseconds since 1970
}

// AddSession stores a session under the hash of its token. It returns ErrConflict if the user's
// password is no longer the one in u. It returns the sessions that it has ended to make room.
func (s *Store) AddSession(ctx context.Context, token string, u User, expires time.Time) (ended []string, err error) {
	err = s.withUserLocked(ctx, u.ID, func(tx *sqlx.Tx, now User) error {
		if now.Password != u.Password {
			return ErrConflict
		}

		all, err := sessions(ctx, tx, u.ID)
		if err != nil {
			return err
		}
		ended = all[min(len(all), MaxSessions-1):]
		for _, old := range ended {
			if _, err := tx.ExecContext(ctx, tx.Rebind(`DELETE FROM chat_sessions WHERE token=?`), old); err != nil {
				return err
			}
		}

		_, err = tx.ExecContext(ctx, tx.Rebind(`INSERT INTO chat_sessions (token, user_id, expires_at) VALUES (?,?,?)`), token, u.ID, millis(expires))
		return err
	})
	return ended, err
}

// sessions lists a user's sessions, newest first.
func sessions(ctx context.Context, tx *sqlx.Tx, user string) (tokens []string, err error) {
	err = tx.SelectContext(ctx, &tokens, tx.Rebind(`SELECT token FROM chat_sessions WHERE user_id=? ORDER BY expires_at DESC`), user)
	return tokens, err
}

const sessionQuery = `SELECT u.id, u.name, s.expires_at FROM chat_sessions s JOIN chat_users u ON u.id=s.user_id WHERE s.token=?`

// Session finds a session on the master, so that one that has ended is not found.
func (s *Store) Session(ctx context.Context, token string) (Session, error) {
	m := s.db.Master()
	return session(m.GetContext, ctx, m.Rebind(sessionQuery), token)
}

// SessionWithoutMaster finds a session on a replica, which may not have applied its deletion. It is
// for reading while there is no master.
func (s *Store) SessionWithoutMaster(ctx context.Context, token string) (Session, error) {
	return session(s.db.Replica().GetContext, ctx, s.db.Master().Rebind(sessionQuery), token)
}

func session(get func(ctx context.Context, dest any, query string, args ...any) error, ctx context.Context, query, token string) (found Session, err error) {
	err = get(ctx, &found, query, token)
	if errors.Is(err, sql.ErrNoRows) {
		err = ErrNotFound
	}
	return found, err
}

// EndSession deletes a session.
func (s *Store) EndSession(ctx context.Context, token string) error {
	m := s.db.Master()
	_, err := m.ExecContext(ctx, m.Rebind(`DELETE FROM chat_sessions WHERE token=?`), token)
	return err
}

// EndSessions deletes all sessions of a user and returns them.
func (s *Store) EndSessions(ctx context.Context, user string) (ended []string, err error) {
	err = s.withUserLocked(ctx, user, func(tx *sqlx.Tx, _ User) error {
		ended, err = endSessions(ctx, tx, user, "")
		return err
	})
	return ended, err
}

// endSessions deletes and returns all sessions of a user except keep.
func endSessions(ctx context.Context, tx *sqlx.Tx, user, keep string) (ended []string, err error) {
	all, err := sessions(ctx, tx, user)
	for _, token := range all {
		if token != keep {
			ended = append(ended, token)
		}
	}
	if err == nil {
		_, err = tx.ExecContext(ctx, tx.Rebind(`DELETE FROM chat_sessions WHERE user_id=? AND token<>?`), user, keep)
	}
	return ended, err
}

// EndExpired deletes the sessions that have expired.
func (s *Store) EndExpired(ctx context.Context) error {
	m := s.db.Master()
	_, err := m.ExecContext(ctx, m.Rebind(`DELETE FROM chat_sessions WHERE expires_at<=?`), millis(time.Now()))
	return err
}
