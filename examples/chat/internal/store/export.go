package store

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"
)

// Since returns up to limit messages of all rooms whose numbers follow after, in order and without
// a hole. The list ends at the first message that was not sent before the given time. Clocks
// differ, so older messages may follow it, but a message that was skipped once would be skipped
// forever.
func (s *Store) Since(ctx context.Context, after int64, before time.Time, limit int) (list []Message, err error) {
	db := s.db.Master()
	err = db.SelectContext(ctx, &list, db.Rebind(`SELECT `+columns+` FROM chat_messages WHERE seq>? ORDER BY seq LIMIT ?`), after, limit)
	if i := slices.IndexFunc(list, func(m Message) bool { return m.At >= millis(before) }); i >= 0 {
		list = list[:i]
	}
	return list, err
}

// Following returns up to limit messages of all rooms that follow last, and were sent before end. They
// are ordered by time and then by number, which are the only fields of last that count.
func (s *Store) Following(ctx context.Context, last Message, end time.Time, limit int) (list []Message, err error) {
	db := s.db.Master()
	query := db.Rebind(`SELECT ` + columns + ` FROM chat_messages
		WHERE created_at>=? AND created_at<? AND (created_at>? OR seq>?) ORDER BY created_at, seq LIMIT ?`)
	err = db.SelectContext(ctx, &list, query, last.At, millis(end), last.At, last.Seq, limit)
	return list, err
}

// MessageUpTo returns the message with the highest number up to seq, or ErrNotFound.
func (s *Store) MessageUpTo(ctx context.Context, seq int64) (m Message, err error) {
	db := s.db.Master()
	err = db.GetContext(ctx, &m, db.Rebind(`SELECT `+columns+` FROM chat_messages WHERE seq<=? ORDER BY seq DESC LIMIT 1`), seq)
	if errors.Is(err, sql.ErrNoRows) {
		err = ErrNotFound
	}
	return m, err
}
