package store

import (
	"context"
	"crypto/fips140"
	"database/sql"
	"errors"
	"strings"

	"github.com/google/uuid"
	"github.com/jmoiron/sqlx"
)

// The state of an account is kept in its password column. None of these values is a bcrypt hash, so
// no password matches them, and AddSession detects every change.
const (
	InLDAP          = "ldap"         // the credential of an account whose password LDAP checks
	RemovedFromLDAP = "ldap:removed" // the credential of such an account after its entry has gone

	deactivatedMark = "!" // precedes the credential of an account that an operator has deactivated
)

// Deactivated reports whether an operator has deactivated or deleted the account.
func (u User) Deactivated() bool { return u.Deleted || strings.HasPrefix(u.Password, deactivatedMark) }

// Credential returns the account's bcrypt hash, InLDAP, RemovedFromLDAP or "".
func (u User) Credential() string { return strings.TrimPrefix(u.Password, deactivatedMark) }

// FromLDAP reports whether the account was created for an LDAP entry.
func (u User) FromLDAP() bool { return u.Credential() == InLDAP || u.Credential() == RemovedFromLDAP }

// FromFile reports whether the account was created for a line of DirectorySettings.Path.
func (u User) FromFile() bool { return u.ID == FileAccountID(u.Name) }

// The namespaces of derived account IDs. Accounts that users create have random IDs.
var (
	fileSpace = uuid.MustParse("7a2f9c1e-5d0b-4f0e-9b51-1f7c6f0d3a88")
	ldapSpace = uuid.MustParse("c41d6b52-93e7-4a1c-8f20-6e5b7d09a3f4")
)

// FileAccountID returns the ID of the account for a name in DirectorySettings.Path.
func FileAccountID(name string) string { return deriveID(fileSpace, name) }

// LDAPAccountID returns the ID of the account for a value of LdapSettings.IdAttribute.
func LDAPAccountID(value string) string { return deriveID(ldapSpace, value) }

func deriveID(space uuid.UUID, text string) (id string) {
	// SHA-1 only derives an identifier here, but would panic in strict FIPS mode.
	fips140.WithoutEnforcement(func() { id = uuid.NewSHA1(space, []byte(text)).String() })
	return id
}

// UserByID finds an account on the master, or returns ErrNotFound.
func (s *Store) UserByID(ctx context.Context, id string) (u User, err error) {
	m := s.db.Master()
	err = m.GetContext(ctx, &u, m.Rebind(`SELECT `+userColumns+` FROM chat_users WHERE id=?`), id)
	if errors.Is(err, sql.ErrNoRows) {
		err = ErrNotFound
	}
	return u, err
}

// SetCredential replaces the credential of an account. A deactivated account stays so. It ends and
// returns the account's sessions, unless nothing changes.
func (s *Store) SetCredential(ctx context.Context, id, credential string) (ended []string, err error) {
	return s.updateAccount(ctx, id, func(u User) string {
		return strings.TrimSuffix(u.Password, u.Credential()) + credential
	})
}

// LinkAccount gives an account to the LDAP entry for which LDAPAccountID has returned entryID. A
// deactivated account stays so. It ends and returns the account's sessions, which alone refer to its ID.
func (s *Store) LinkAccount(ctx context.Context, id, entryID string) (ended []string, err error) {
	err = s.withUserLocked(ctx, id, func(tx *sqlx.Tx, u User) error {
		if ended, err = endSessions(ctx, tx, id, ""); err == nil {
			_, err = tx.ExecContext(ctx, tx.Rebind(`UPDATE chat_users SET id=?, password=? WHERE id=?`),
				entryID, strings.TrimSuffix(u.Password, u.Credential())+InLDAP, id)
		}
		return err
	})
	return ended, err
}

// SetActive activates or deactivates an account. It ends and returns the account's sessions, unless
// nothing changes.
func (s *Store) SetActive(ctx context.Context, id string, active bool) (ended []string, err error) {
	return s.updateAccount(ctx, id, func(u User) string {
		if active {
			return u.Credential()
		}
		return deactivatedMark + u.Credential()
	})
}

// DeleteUser erases an account's credential and read positions for good, and ends and returns its
// sessions. The row stays, because messages, files and direct rooms belong to a name, and must not
// pass to another person. Release 0.2.0 reads it as a deactivated account.
func (s *Store) DeleteUser(ctx context.Context, id string) (ended []string, err error) {
	err = s.withUserLocked(ctx, id, func(tx *sqlx.Tx, u User) error {
		mark := tx.Rebind(`UPDATE chat_users SET password=?, created_at=-1 WHERE id=?`)
		if _, err := tx.ExecContext(ctx, mark, deactivatedMark, id); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, tx.Rebind(`DELETE FROM chat_reads WHERE user_name=?`), u.Name); err != nil {
			return err
		}
		ended, err = endSessions(ctx, tx, id, "")
		return err
	})
	return ended, err
}

// updateAccount sets the password column to the result of next. If that changes the column, it ends
// and returns the account's sessions. A deleted account never changes.
func (s *Store) updateAccount(ctx context.Context, id string, next func(User) string) (ended []string, err error) {
	err = s.withUserLocked(ctx, id, func(tx *sqlx.Tx, u User) error {
		password := next(u)
		ended = nil
		if password == u.Password || u.Deleted {
			return nil
		}

		if _, err := tx.ExecContext(ctx, tx.Rebind(`UPDATE chat_users SET password=? WHERE id=?`), password, id); err != nil {
			return err
		}
		ended, err = endSessions(ctx, tx, id, "")
		return err
	})
	return ended, err
}
