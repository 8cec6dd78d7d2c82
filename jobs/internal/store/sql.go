package store

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/nines-go/nines/internal/dialect"
)

// clockSQL is the database's clock. It avoids PostgreSQL's now(), which is constant within a
// transaction, and MySQL's NOW(), which follows the session's time zone.
var clockSQL = map[dialect.Dialect]string{
	dialect.Postgres: `(extract(epoch from clock_timestamp())*1000000)::bigint`,
	dialect.MySQL:    `TIMESTAMPDIFF(MICROSECOND,'1970-01-01',UTC_TIMESTAMP(6))`,
	dialect.SQLite:   `CAST(unixepoch('now','subsec')*1000 AS INTEGER)*1000`,
}

// indexMacros select an index. PostgreSQL and SQLite have partial indexes; MySQL has indexes on
// generated columns that are NULL for all other rows.
var indexMacros = []struct{ name, partial, mysql string }{
	{"{waits}", "state={scheduled}", "waits_us IS NOT NULL"},
	{"{waits_us}", "run_us", "waits_us"},
	{"{available}", "state={ready}", "lane IS NOT NULL"},
	{"{lane}", "state={ready} AND queue", "lane"},
	{"{runs}", "state={running}", "run_by IS NOT NULL"},
	{"{owner}", "state={running} AND owner", "run_by"},
	{"{done_us}", "state={done} AND done_us", "ended_us"},
	{"{order_done}", "done_us", "ended_us"},
	{"{live_of}", "schedule", "live_of"},
	{"{live_key}", "limit_key", "live_limit"},
}

func (s *Store) newMacros() *strings.Replacer {
	var pairs []string
	for name, value := range constants {
		pairs = append(pairs, name, fmt.Sprint(value))
	}
	named := strings.NewReplacer(pairs...)
	for _, m := range indexMacros {
		pairs = append(pairs, m.name, named.Replace(s.ifMySQL(m.mysql, m.partial)))
	}
	if s.d == dialect.SQLite {
		pairs = append(pairs, "{lock}", "", "{wait}", "")
	} else {
		pairs = append(pairs, "{lock}", "FOR UPDATE SKIP LOCKED", "{wait}", "FOR UPDATE")
	}
	if s.clock == nil {
		pairs = append(pairs, "{now}", clockSQL[s.d])
	}
	return strings.NewReplacer(pairs...)
}

// Expand turns a statement into the dialect's SQL. {now} is the database's clock, {lock} locks rows
// and skips those that are locked, {wait} waits for them, and ? is an argument. For the other
// macros see constants and indexMacros.
func (s *Store) Expand(query string) string {
	query = s.macros.Replace(query)
	if s.clock != nil {
		query = strings.ReplaceAll(query, "{now}", number(s.clock.NowUS()))
	}
	return s.d.Rebind(query)
}

func (s *Store) ifMySQL(mysql, others string) string {
	if s.d == dialect.MySQL {
		return mysql
	}
	return others
}

func (s *Store) concat(parts ...string) string {
	return s.ifMySQL(`CONCAT(`+strings.Join(parts, `,`)+`)`, `(`+strings.Join(parts, ` || `)+`)`)
}

func (s *Store) asText(expr string) string {
	return `CAST(` + expr + ` AS ` + s.ifMySQL(`CHAR`, `text`) + `)`
}

func marks(n int) string { return strings.TrimSuffix(strings.Repeat("?,", n), ",") }

func number[N ~int | ~int64](n N) string { return strconv.FormatInt(int64(n), 10) }

func numbers(ns []int64) string {
	b := make([]byte, 0, 8*len(ns))
	for i, n := range ns {
		if i > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendInt(b, n, 10)
	}
	return string(b)
}

func orNull(text string) any {
	if text == "" {
		return nil
	}
	return text
}

func flag(on bool) int {
	if on {
		return 1
	}
	return 0
}

// textArray builds the text form of a PostgreSQL array, which every driver accepts.
type textArray struct{ b strings.Builder }

func (a *textArray) add(text string) {
	if a.b.Len() == 0 {
		a.b.WriteByte('{')
	} else {
		a.b.WriteByte(',')
	}
	a.b.WriteByte('"')
	_, _ = arrayEscapes.WriteString(&a.b, text)
	a.b.WriteByte('"')
}

func (a *textArray) end() string { return a.b.String() + "}" }

var arrayEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)
