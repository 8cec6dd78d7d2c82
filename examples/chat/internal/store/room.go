package store

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jmoiron/sqlx"
	"golang.org/x/text/unicode/norm"
)

// Room is a public room, which all users may enter, or a direct room of two users.
type Room struct {
	ID     string `db:"id" json:"id"`
	Name   string `db:"name" json:"name"` // for a direct room in a list, the other user's name
	Direct bool   `db:"direct" json:"direct,omitempty"`
	One    string `db:"one" json:"-"` // One and Two are the users of a direct room.
	Two    string `db:"two" json:"-"`
}

// Has reports whether a user may be in the room.
func (r Room) Has(user string) bool { return !r.Direct || user == r.One || user == r.Two }

// For returns the room as one of its users sees it.
func (r Room) For(user string) Room {
	if r.Direct {
		r.Name = r.One
		if user == r.One {
			r.Name = r.Two
		}
	}
	return r
}

// Listed is a room in one user's list.
type Listed struct {
	Room
	Read   int64 `db:"read_seq" json:"read"` // Seq of the last message that the user has read
	Last   int64 `db:"last_seq" json:"last"` // Seq of the room's last message, or 0
	Unread int   `db:"-" json:"unread"`      // messages of others after Read; MaxUnread means that or more
}

// Limits on rooms.
const (
	MaxRooms        = 500 // public rooms
	MaxRoomsPerUser = 20  // public rooms that one user has created
	MaxDirects      = 200 // direct rooms in one user's list; the most recently active are listed
	MaxUnread       = 100
)

// directPrefix begins the IDs of direct rooms, and of no other.
const directPrefix = "dm-"

// Rooms lists the rooms of a user. The public rooms come first, oldest first. The direct rooms
// follow, most recently active first.
func (s *Store) Rooms(ctx context.Context, user string) ([]Listed, error) {
	rooms := []Listed{}
	directs := []Listed{}
	const state = `COALESCE((SELECT k.seq FROM chat_reads k WHERE k.room=r.id AND k.user_name=?), (SELECT u.seen FROM chat_users u WHERE u.name=?), 0) AS read_seq,
		COALESCE((SELECT MAX(m.seq) FROM chat_messages m WHERE m.room=r.id), 0) AS last_seq`

	replica := s.db.Replica()
	m := s.db.Master()
	err := replica.SelectContext(ctx, &rooms, m.Rebind(`SELECT r.id, r.name, `+state+` FROM chat_rooms r ORDER BY r.created_at, r.id LIMIT ?`), user, user, MaxRooms)
	if err != nil {
		return nil, err
	}

	err = replica.SelectContext(ctx, &directs, m.Rebind(`SELECT r.id, r.one, r.two, `+state+` FROM chat_directs r WHERE r.one=? OR r.two=? ORDER BY last_seq DESC, r.id LIMIT ?`),
		user, user, user, user, MaxDirects)
	if err != nil {
		return nil, err
	}
	for _, d := range directs {
		d.Direct = true
		d.Room = d.For(user)
		rooms = append(rooms, d)
	}
	return rooms, s.countUnread(ctx, rooms, user)
}

// countUnread queries many rooms at once, and reads at most MaxUnread messages of each.
func (s *Store) countUnread(ctx context.Context, rooms []Listed, user string) error {
	var behind []*Listed
	for i := range rooms {
		if rooms[i].Last > rooms[i].Read {
			behind = append(behind, &rooms[i])
		}
	}

	for len(behind) > 0 {
		part := behind[:min(len(behind), 100)]
		behind = behind[len(part):]
		counts := make([]string, len(part))
		var args []any
		for i, r := range part {
			counts[i] = fmt.Sprintf(`SELECT %d AS i, COUNT(*) AS n FROM (SELECT seq FROM chat_messages WHERE room=? AND seq>? AND user_name<>? ORDER BY seq LIMIT %d) AS m%d`, i, MaxUnread, i)
			args = append(args, r.ID, r.Read, user)
		}

		var found []struct{ I, N int }
		if err := s.db.Replica().SelectContext(ctx, &found, s.db.Master().Rebind(strings.Join(counts, " UNION ALL ")), args...); err != nil {
			return err
		}
		for _, f := range found {
			part[f.I].Unread = f.N
		}
	}
	return nil
}

// MarkRead records that a user has read a room up to the message seq, unless the user has already
// read further. It returns seq, limited to the room's last message.
func (s *Store) MarkRead(ctx context.Context, user, room string, seq int64) (int64, error) {
	m := s.db.Master()
	var last int64
	if err := m.GetContext(ctx, &last, m.Rebind(`SELECT COALESCE(MAX(seq), 0) FROM chat_messages WHERE room=?`), room); err != nil {
		return 0, err
	}

	seq = min(seq, last)
	if added, err := s.insert(ctx, `chat_reads (user_name, room, seq) VALUES (?,?,?)`, user, room, seq); err != nil || added {
		return seq, err
	}
	_, err := m.ExecContext(ctx, m.Rebind(`UPDATE chat_reads SET seq=? WHERE user_name=? AND room=? AND seq<?`), seq, user, room, seq)
	return seq, err
}

// Room finds a room by its ID.
func (s *Store) Room(ctx context.Context, id string) (Room, error) {
	var r Room
	if !canonical(id) {
		return r, ErrNotFound
	}
	if strings.HasPrefix(id, directPrefix) {
		err := s.find(ctx, &r, `SELECT id, one, two FROM chat_directs WHERE id=?`, id)
		r.Direct = true
		return r, err
	}
	err := s.find(ctx, &r, `SELECT id, name FROM chat_rooms WHERE id=?`, id)
	return r, err
}

// CreateRoom adds a public room, or returns ErrTaken if there is one of that name in any case. It
// returns ErrFull if there are MaxRooms already, or if the number that the user has created has
// reached most.
func (s *Store) CreateRoom(ctx context.Context, name string, by User, most int) (Room, error) {
	// The ID follows from the name, so the primary key decides between two users who create it at
	// once. The IDs of older rooms do not, so their names are compared too.
	r := Room{ID: uuid.NewSHA1(uuid.Nil, []byte(folded(name))).String(), Name: name}
	err := s.withUserLocked(ctx, by.ID, func(tx *sqlx.Tx, _ User) error {
		var names []string
		if err := tx.SelectContext(ctx, &names, `SELECT name FROM chat_rooms`); err != nil {
			return err
		}
		var mine int
		if err := tx.GetContext(ctx, &mine, tx.Rebind(`SELECT COUNT(*) FROM chat_rooms WHERE creator=?`), by.Name); err != nil {
			return err
		}
		switch {
		case slices.ContainsFunc(names, func(other string) bool { return folded(other) == folded(name) }):
			return ErrTaken
		case len(names) >= MaxRooms || mine >= most:
			return ErrFull
		}

		res, err := tx.ExecContext(ctx, tx.Rebind(s.insertIgnoring(`chat_rooms (id, name, creator, created_at) VALUES (?,?,?,?)`)), r.ID, r.Name, by.Name, millis(time.Now()))
		if err != nil {
			return err
		}
		n, err := res.RowsAffected()
		if err == nil && n == 0 {
			err = ErrTaken // Another user has just created it.
		}
		return err
	})
	return r, err
}

// folded returns the form in which the names of rooms are compared. Databases disagree on case.
func folded(name string) string { return norm.NFC.String(strings.ToLower(name)) }

// Direct returns the direct room of two users, and creates it if they have none.
func (s *Store) Direct(ctx context.Context, one, two string) (Room, error) {
	if one == two {
		return Room{}, errors.New("store: a direct room has two users")
	}

	// The ID follows from the ordered names, so both users arrive at the same room.
	one, two = min(one, two), max(one, two)
	sum := sha256.Sum256([]byte(url.PathEscape(one) + " " + url.PathEscape(two))) // Names may have spaces.
	r := Room{ID: directPrefix + hex.EncodeToString(sum[:16]), Direct: true, One: one, Two: two}
	_, err := s.insert(ctx, `chat_directs (id, one, two, created_at) VALUES (?,?,?,?)`, r.ID, one, two, millis(time.Now()))
	return r, err
}
