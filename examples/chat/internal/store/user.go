package store

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jmoiron/sqlx"
)

// User is one account.
type User struct {
	ID       string `db:"id" json:"id"`
	Name     string `db:"name" json:"username"`
	Password string `db:"password" json:"-"` // see Credential; empty: no password signs in, or it was not read
	Deleted  bool   `db:"deleted" json:"-"`  // see DeleteUser
}

// A deleted account is marked by a negative time of creation. No release changes that column, whereas
// a directory sync of release 0.2.0 would overwrite a mark in the password.
const (
	userColumns = `id, name, password, created_at<0 AS deleted`
	notDeleted  = `created_at>=0`
)

// CreateUser adds an account, or returns ErrTaken. Earlier messages count as read.
func (s *Store) CreateUser(ctx context.Context, name, password string) (User, error) {
	u := User{ID: uuid.NewString(), Name: name, Password: password}
	ok, err := s.insert(ctx, `chat_users (id, name, password, created_at, seen) VALUES (?,?,?,?,(SELECT COALESCE(MAX(seq), 0) FROM chat_messages))`,
		u.ID, u.Name, u.Password, millis(time.Now()))
	if err == nil && !ok {
		err = ErrTaken
	}
	return u, err
}

// User finds an account by its name, even a deleted one. It reads the master, so that an old password
// stops working as soon as it is changed.
func (s *Store) User(ctx context.Context, name string) (User, error) {
	if strings.ContainsRune(name, 0) {
		return User{}, ErrNotFound
	}

	var u User
	m := s.db.Master()
	query := `SELECT ` + userColumns + ` FROM chat_users WHERE ` + s.nameColumn(name) + `=?`
	err := m.GetContext(ctx, &u, m.Rebind(query), name)
	if errors.Is(err, sql.ErrNoRows) || (err == nil && u.Name != name) { // MySQL ignores accents.
		return User{}, ErrNotFound
	}
	return u, err
}

// nameColumn returns the expression to compare with name. MySQL fails on a character that the
// column's character set lacks, which the names of the demo may have.
func (s *Store) nameColumn(name string) string {
	if s.driver == "mysql" && !canonical(name) {
		return "CONVERT(name USING utf8mb4)"
	}
	return "name"
}

// Names lists up to limit names of accounts that begin with prefix.
func (s *Store) Names(ctx context.Context, prefix string, limit int) ([]string, error) {
	names := []string{}
	like := strings.NewReplacer("!", "!!", "%", "!%", "_", "!_").Replace(prefix) + "%"
	query := s.db.Master().Rebind(`SELECT name FROM chat_users WHERE ` + notDeleted + ` AND ` + s.nameColumn(prefix) + ` LIKE ? ESCAPE '!' ORDER BY name LIMIT ?`)
	err := s.db.Replica().SelectContext(ctx, &names, query, like, limit)
	return names, err
}

// ChangePassword replaces the user's password, and ends and returns all sessions except keep. It
// returns ErrConflict if the password is no longer the one in u.
func (s *Store) ChangePassword(ctx context.Context, u User, password, keep string) (ended []string, err error) {
	err = s.withUserLocked(ctx, u.ID, func(tx *sqlx.Tx, now User) error {
		if now.Password != u.Password {
			return ErrConflict
		}

		if _, err := tx.ExecContext(ctx, tx.Rebind(`UPDATE chat_users SET password=? WHERE id=?`), password, u.ID); err != nil {
			return err
		}
		ended, err = endSessions(ctx, tx, u.ID, keep)
		return err
	})
	return ended, err
}

// withUserLocked runs fn in a transaction that locks the row of a user, and passes it that row.
// Changes that must agree with the user's other rows therefore run one after another.
func (s *Store) withUserLocked(ctx context.Context, user string, fn func(tx *sqlx.Tx, now User) error) error {
	return s.runTx(ctx, func(tx *sqlx.Tx) error {
		if _, err := tx.ExecContext(ctx, tx.Rebind(`UPDATE chat_users SET turns=turns+1 WHERE id=?`), user); err != nil {
			return err
		}

		var now User
		err := tx.GetContext(ctx, &now, tx.Rebind(`SELECT `+userColumns+` FROM chat_users WHERE id=?`), user)
		if errors.Is(err, sql.ErrNoRows) {
			err = ErrNotFound
		}
		if err != nil {
			return err
		}
		return fn(tx, now)
	})
}
