package store

import (
	"context"

	"github.com/jmoiron/sqlx"
)

// Visible returns those of the messages that exist and that the user may read, in any order.
func (s *Store) Visible(ctx context.Context, user string, ids []string) (list []Message, err error) {
	if len(ids) == 0 {
		return nil, nil
	}
	query, args, err := sqlx.In(`SELECT `+columns+` FROM chat_messages WHERE id IN (?) AND `+readable, ids, user, user)
	if err == nil {
		err = s.db.Search().SelectContext(ctx, &list, s.db.Master().Rebind(query), args...)
	}
	return list, err
}

// HasMessage reports whether a search replica has a message under the number seq.
func (s *Store) HasMessage(ctx context.Context, seq int64, id string) (bool, error) {
	var n int
	query := s.db.Master().Rebind(`SELECT COUNT(*) FROM chat_messages WHERE seq=? AND id=?`)
	err := s.db.Search().GetContext(ctx, &n, query, seq, id)
	return n > 0, err
}

// Existing returns those of the IDs whose messages the master has.
func (s *Store) Existing(ctx context.Context, ids []string) (found []string, err error) {
	if len(ids) == 0 {
		return nil, nil
	}
	m := s.db.Master()
	query, args, err := sqlx.In(`SELECT id FROM chat_messages WHERE id IN (?)`, ids)
	if err == nil {
		err = m.SelectContext(ctx, &found, m.Rebind(query), args...)
	}
	return found, err
}

// CountUpTo counts the master's messages up to the number seq.
func (s *Store) CountUpTo(ctx context.Context, seq int64) (n int64, err error) {
	m := s.db.Master()
	err = m.GetContext(ctx, &n, m.Rebind(`SELECT COUNT(*) FROM chat_messages WHERE seq<=?`), seq)
	return n, err
}
