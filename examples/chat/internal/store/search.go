package store

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/jmoiron/sqlx"
)

// Search finds the newest messages whose text, or whose attached file in its name and text, has all
// the words of text, each as the beginning of a word, or on MySQL anywhere in one. It searches one
// room, or all that the user may enter if room is empty.
func (s *Store) Search(ctx context.Context, user, room, text string, limit int) ([]Message, error) {
	return s.SearchAfter(ctx, 0, user, room, text, limit)
}

// Words returns the words of a query that a search uses.
func Words(text string) []string {
	words := strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !unicode.IsMark(r) })
	return words[:min(len(words), 16)]
}

// readable is the condition that a user, who is both of its arguments, may read a message.
const readable = `(room NOT LIKE '` + directPrefix + `%' OR room IN (SELECT id FROM chat_directs WHERE one=? OR two=?))`

// SearchAfter is like Search, but finds the messages up to the number after only by their files.
func (s *Store) SearchAfter(ctx context.Context, after int64, user, room, text string, limit int) ([]Message, error) {
	list := []Message{}
	words := Words(text)
	if len(words) == 0 {
		return list, nil
	}

	named, patterns := unindexedNamed(words)
	var match string // of chat_messages, and of chat_file_texts
	var args []any
	switch s.driver {
	case "sqlite":
		match = `seq IN (SELECT rowid FROM chat_search WHERE chat_search MATCH ? AND rowid>? UNION ALL SELECT rowid FROM chat_file_texts WHERE chat_file_texts MATCH ?` + named + `)`
		args = append(args, `"`+strings.Join(words, `"* "`)+`"*`)
	case "postgres":
		const has = ` WHERE ` + postgresTerms + ` @@ to_tsquery('simple', ?)`
		match = `seq IN (SELECT seq FROM chat_messages` + has + ` AND seq>? UNION ALL SELECT seq FROM chat_file_texts` + has + named + `)`
		args = append(args, postgresQuery(words))
	default:
		likes := make([]string, len(words))
		for i, w := range words {
			likes[i] = `text LIKE ?`
			args = append(args, "%"+w+"%")
		}
		has := strings.Join(likes, " AND ")
		match = `(` + has + ` AND seq>? OR seq IN (SELECT seq FROM (SELECT seq FROM chat_file_texts WHERE ` + has + named + `) AS files))`
		if after > 0 { // This form reads only the newest messages. The other one can stop at the limit.
			match = `seq IN (SELECT seq FROM (SELECT seq FROM chat_messages WHERE ` + has +
				` AND seq>? UNION SELECT seq FROM chat_file_texts WHERE ` + has + named + `) AS found)`
		}
	}

	// match has the words twice, for messages and for files, and the number between them.
	args = slices.Concat(args, []any{after}, args, patterns)

	if room != "" {
		match += ` AND room=?`
		args = append(args, room)
	}
	match += ` AND ` + readable
	args = append(args, user, user)

	query := fmt.Sprintf(`SELECT %s FROM chat_messages WHERE %s ORDER BY seq DESC LIMIT ?`, columns, match)
	err := s.db.Search().SelectContext(ctx, &list, s.db.Master().Rebind(query), append(args, limit)...)
	return list, err
}

// unindexedNamed returns a UNION of the messages whose file is not in the index yet, but has all
// the words in its name. It reads the name from the end of the key, which keeps only ASCII.
func unindexedNamed(words []string) (union string, patterns []any) {
	union = ` UNION ALL SELECT m.seq FROM chat_files f JOIN chat_messages m ON m.id=f.message WHERE f.indexed=0`
	for _, word := range words {
		if len(word) != utf8.RuneCountInString(word) {
			return "", nil
		}
		// After the replacements, a dash precedes each word of the name.
		union += ` AND REPLACE(REPLACE(REPLACE(LOWER(f.name), '.', '-'), '_', '-'), '/', '/-') LIKE ?`
		patterns = append(patterns, "%/%/%/%-"+strings.ToLower(word)+"%")
	}
	return union, patterns
}

// postgresTerms must equal the expression of the indexes in 0004_terms.sql.
const postgresTerms = `to_tsvector('simple', regexp_replace(text, ` +
	`'[\u0021-\u002f\u003a-\u0040\u005b-\u0060\u007b-\u00a9\u00ab-\u00b4\u00b6-\u00b9` +
	`\u00bb-\u00bf\u00d7\u00f7\u060c\u061b\u061f\u0964\u0965\u2000-\u206f\u20a0-\u20cf\u2190-\u2bff` +
	`\u3000-\u3004\u3008-\u3020\u30fb\ufe0f\ufeff\uff01-\uff0f\uff1a-\uff20\U0001f000-\U0001faff]', ' ', 'g'))`

// postgresQuery requires each word as a prefix. It lists the usual capitalizations, because a
// database with the C locale folds only ASCII letters.
func postgresQuery(words []string) string {
	terms := make([]string, len(words))
	for i, word := range words {
		lower := strings.ToLower(word)
		first, size := utf8.DecodeRuneInString(lower)
		forms := []string{lower}
		if len(word) != utf8.RuneCountInString(word) {
			forms = append(forms, word, strings.ToUpper(word), string(unicode.ToTitle(first))+lower[size:])
		}
		terms[i] = "(" + strings.Join(forms, ":* | ") + ":*)"
	}
	return strings.Join(terms, " & ")
}

// Unindexed is an attached file whose text is not searchable yet.
type Unindexed struct {
	Name string `db:"name"` // key in the file store
	Seq  int64  `db:"seq"`  // of its message
}

const unindexed = ` FROM chat_files f JOIN chat_messages m ON m.id=f.message WHERE f.indexed=0 AND f.message<>'' AND f.name>?`

// Unindexed lists up to limit such files whose names follow after, in the order of their names. It
// also counts all that follow after.
func (s *Store) Unindexed(ctx context.Context, after string, limit int) (list []Unindexed, all int, err error) {
	db := s.db.Master()
	if err := db.GetContext(ctx, &all, db.Rebind(`SELECT COUNT(*)`+unindexed), after); err != nil || all == 0 {
		return nil, 0, err
	}
	err = db.SelectContext(ctx, &list, db.Rebind(`SELECT f.name, m.seq`+unindexed+` ORDER BY f.name LIMIT ?`), after, limit)
	return list, all, err
}

// Index makes a file's message searchable by the file's text, which may be empty. It does nothing
// if the file is already indexed or the message has been deleted.
func (s *Store) Index(ctx context.Context, f Unindexed, text string) error {
	return s.runTx(ctx, func(tx *sqlx.Tx) error {
		res, err := tx.ExecContext(ctx, tx.Rebind(`UPDATE chat_files SET indexed=1 WHERE name=? AND indexed=0 AND message IN (SELECT id FROM chat_messages WHERE seq=?)`), f.Name, f.Seq)
		if err != nil {
			return err
		}
		if n, err := res.RowsAffected(); err != nil || n == 0 || text == "" {
			return err
		}

		key := "seq"
		if s.driver == "sqlite" {
			key = "rowid"
		}
		_, err = tx.ExecContext(ctx, tx.Rebind(`INSERT INTO chat_file_texts (`+key+`, text) VALUES (?,?)`), f.Seq, text)
		return err
	})
}
