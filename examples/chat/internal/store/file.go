package store

import (
	"context"
	"time"

	"github.com/jmoiron/sqlx"
)

// File describes an upload. It belongs to its user until it is attached to a message, and then to
// the message's room.
type File struct {
	Name    string `db:"name"` // key in the file store
	User    string `db:"user_name"`
	Room    string `db:"room"`
	Message string `db:"message"` // ID; empty while it is attached to none
}

// gone is the Message of a file that is being removed. No message can have this ID.
const gone = "/"

// AddFile records an upload before it is stored, so that the file store has no unknown files.
func (s *Store) AddFile(ctx context.Context, name, user string) error {
	_, err := s.insert(ctx, `chat_files (name, user_name, room, message, created_at) VALUES (?,?,'','',?)`, name, user, millis(time.Now()))
	return err
}

// File finds an upload.
func (s *Store) File(ctx context.Context, name string) (File, error) {
	var f File
	err := s.find(ctx, &f, `SELECT name, user_name, room, message FROM chat_files WHERE name=?`, name)
	if err == nil && f.Message == "" { // a replica may not know of its message yet
		m := s.db.Master()
		err = m.GetContext(ctx, &f, m.Rebind(`SELECT name, user_name, room, message FROM chat_files WHERE name=?`), name)
	}
	if err == nil && f.Message == gone {
		err = ErrNotFound
	}
	return f, err
}

// attach attaches m.File to m. It returns ErrNoFile if the file belongs to another user or message,
// or is gone.
func attach(ctx context.Context, tx *sqlx.Tx, m Message) error {
	if _, err := tx.ExecContext(ctx, tx.Rebind(`UPDATE chat_files SET room=?, message=? WHERE name=? AND user_name=? AND message=''`), m.Room, m.ID, m.File, m.User); err != nil {
		return err
	}

	var n int
	err := tx.GetContext(ctx, &n, tx.Rebind(`SELECT COUNT(*) FROM chat_files WHERE name=? AND user_name=? AND message=?`), m.File, m.User, m.ID)
	if err == nil && n == 0 {
		err = ErrNoFile
	}
	return err
}

// Abandoned lists up to limit files whose message was deleted, and uploads from before cutoff that
// never got one. They can no longer be attached. The caller removes them and then calls Forget.
func (s *Store) Abandoned(ctx context.Context, cutoff time.Time, limit int) (names []string, err error) {
	m := s.db.Master()
	// When an earlier release deletes a message, it clears the file's message and leaves its room.
	query := m.Rebind(`UPDATE chat_files SET message=? WHERE message='' AND (created_at<? OR room<>'')`)
	if _, err := m.ExecContext(ctx, query, gone, millis(cutoff)); err != nil {
		return nil, err
	}

	err = m.SelectContext(ctx, &names, m.Rebind(`SELECT name FROM chat_files WHERE message=? LIMIT ?`), gone, limit)
	return names, err
}

// Forget deletes the record of an abandoned file that has been removed.
func (s *Store) Forget(ctx context.Context, name string) error {
	m := s.db.Master()
	_, err := m.ExecContext(ctx, m.Rebind(`DELETE FROM chat_files WHERE name=? AND message=?`), name, gone)
	return err
}
