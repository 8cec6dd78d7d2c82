package store

import (
	"context"
	"time"
)

// AddAccount adds an account whose ID the caller has chosen. It reports false if there is already
// an account of that name.
func (s *Store) AddAccount(ctx context.Context, u User) (bool, error) {
	return s.insert(ctx, `chat_users (id, name, password, created_at, seen) VALUES (?,?,?,?,(SELECT COALESCE(MAX(seq), 0) FROM chat_messages))`, u.ID, u.Name, u.Password, millis(time.Now()))
}

// Accounts returns up to limit accounts whose names follow after, in the database's order. It
// leaves out deleted ones.
func (s *Store) Accounts(ctx context.Context, after string, limit int) (list []User, err error) {
	m := s.db.Master()
	err = m.SelectContext(ctx, &list, m.Rebind(`SELECT `+userColumns+` FROM chat_users WHERE name>? AND `+notDeleted+` ORDER BY name LIMIT ?`), after, limit)
	return list, err
}

// SetEntryDN records the distinguished name of an account's LDAP entry, in the table of
// ldapdir.Migrations.
func (s *Store) SetEntryDN(ctx context.Context, id, dn string) error {
	added, err := s.insert(ctx, `chat_ldap_entries (user_id, dn) VALUES (?,?)`, id, dn)
	if err == nil && !added {
		m := s.db.Master()
		_, err = m.ExecContext(ctx, m.Rebind(`UPDATE chat_ldap_entries SET dn=? WHERE user_id=?`), dn, id)
	}
	return err
}

// EntryDNs returns what SetEntryDN has recorded, by account ID.
func (s *Store) EntryDNs(ctx context.Context) (map[string]string, error) {
	var rows []struct{ ID, DN string }
	err := s.db.Master().SelectContext(ctx, &rows, `SELECT user_id AS id, dn FROM chat_ldap_entries`)
	dns := map[string]string{}
	for _, r := range rows {
		dns[r.ID] = r.DN
	}
	return dns, err
}
