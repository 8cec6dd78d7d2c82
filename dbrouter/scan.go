package dbrouter

import (
	"hash/maphash"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/nines-go/nines/internal/dialect"
)

// verdicts remembers which statements belong on the master. It is keyed by what a statement says, not by where its text lies in memory,
// and has a fixed size: two statements that share a slot are judged again and again.
type verdicts struct {
	seed  maphash.Seed
	slots [slots]atomic.Pointer[verdict]
}

const (
	slots   = 1 << 9
	longest = 4 << 10 // bytes of a statement that is remembered: longer ones are judged each time, and mostly differ
)

type verdict struct {
	query  string
	master bool
}

// forMaster reports whether a statement given to a Reader should go to the master at once. That saves the round trip to a replica that
// would refuse it; what keeps replicas from writing is that their sessions are read only. It errs towards the master.
func (v *verdicts) forMaster(query string) bool {
	if len(query) > longest {
		return belongsOnMaster(query)
	}
	slot := v.slot(query)
	if found := slot.Load(); found != nil && found.query == query {
		return found.master
	}
	judged := &verdict{strings.Clone(query), belongsOnMaster(query)}
	slot.Store(judged)
	return judged.master
}

// slot is where a statement is remembered. Its length and some of its bytes tell most statements of a program apart, in less time than all of
// them.
func (v *verdicts) slot(query string) *atomic.Pointer[verdict] {
	n := len(query)
	if n < 16 {
		return &v.slots[maphash.String(v.seed, query)%slots]
	}
	h := uint64(n)*0x9e3779b97f4a7c15 ^ word(query[n-8:])*0xff51afd7ed558ccd ^ word(query[n/2:])*0xc4ceb9fe1a85ec53 ^ word(query[n/4:])*0x165667b19e3779f9
	return &v.slots[h>>(64-9)]
}

// word reads the first eight bytes of s.
func word(s string) uint64 {
	return uint64(s[0]) | uint64(s[1])<<8 | uint64(s[2])<<16 | uint64(s[3])<<24 | uint64(s[4])<<32 | uint64(s[5])<<40 | uint64(s[6])<<48 | uint64(s[7])<<56
}

// refused remembers that a replica refused a statement.
func (v *verdicts) refused(query string) {
	if len(query) > longest {
		return
	}
	v.slot(query).Store(&verdict{strings.Clone(query), true})
}

// reading are the words with which a statement begins that reads. Others may change the session, and with it what comes after them.
var reading = map[string]bool{"select": true, "with": true, "values": true, "table": true, "show": true, "explain": true, "describe": true, "desc": true}

// locking are pieces of reads that lock, or count, and have to do so where the writers are.
var locking = []string{
	" for update", " for no key update", " for share", " for key share", "lock in share mode", "skip locked",
	"nextval", "setval", "lastval", "advisory", "get_lock", "release_lock", "release_all_locks", "is_free_lock", "is_used_lock", "last_insert_id",
	"pg_notify", "into outfile", "into dumpfile", "returning ", "txid_current", "pg_current_xact_id", "lo_create", "lo_import", "lo_put", "dblink",
}

// unsetting are PostgreSQL's functions that change the session, or run a statement that is given as text.
var unsetting = []string{"set_config", "query_to_xml", "query_to_xmlschema", "query_to_xml_and_xmlschema", "ts_stat", "ts_rewrite"}

// disputed are signs at which a comment or a literal begins or ends for one server and not for another.
var disputed = []string{"#", "---", "["}

// disguised reports whether a statement may undo what makes its session read only, on a server that finds comments and literals elsewhere than bare does.
// So it looks at all of the text.
func disguised(query string) bool {
	text := strings.ToLower(strings.TrimRight(query, "; \t\r\n"))
	if strings.Contains(text, ";") {
		for i := range len(text) {
			if text[i] == '$' && dollar(text[i:]) != "" {
				return true
			}
		}
		if slices.ContainsFunc(disputed, func(sign string) bool { return strings.Contains(text, sign) }) {
			return true
		}
	}
	for word := range strings.FieldsFuncSeq(text, endsWord) {
		if slices.Contains(unsetting, word) {
			return true
		}
	}
	return strings.Contains(text, `u&"`) // a name in escapes
}

func endsWord(r rune) bool { return !(r >= 'a' && r <= 'z' || r == '_') }

// belongsOnMaster looks at the words of a statement, outside of comments and literals.
func belongsOnMaster(query string) bool {
	text, clean := bare(query)
	if !clean {
		return true
	}
	text = strings.TrimSpace(text)
	for strings.HasSuffix(text, ";") {
		text = strings.TrimSpace(strings.TrimSuffix(text, ";"))
	}
	for strings.HasPrefix(text, "(") {
		text = strings.TrimSpace(text[1:])
	}
	if text == "" {
		return false
	}
	if strings.Contains(text, ";") {
		return true // several: one of them may undo what the session is
	}
	word := text
	if i := strings.IndexFunc(text, endsWord); i >= 0 {
		word = text[:i]
	}
	if !reading[word] {
		return true
	}
	for _, l := range locking {
		if strings.Contains(text, l) {
			return true
		}
	}
	if word == "explain" || word == "with" { // as a statement of its own, or inside
		for _, w := range []string{"insert ", "update ", "delete ", "merge ", "replace ", "truncate "} {
			if strings.Contains(text, w) {
				return true
			}
		}
	}
	return false
}

// passing are the beginnings of statements that change nothing beyond their transaction on PostgreSQL. On MariaDB and MySQL LOCAL means the session.
var passing = []string{"set local ", "set transaction ", "savepoint ", "release ", "rollback to ", "declare ", "fetch ", "move ", "close "}

// outlasts reports whether what a statement of a transaction does to the session may outlast the transaction.
func outlasts(d dialect.Dialect, query string) bool {
	if !belongsOnMaster(query) {
		return false
	}
	text, clean := bare(query)
	text = strings.TrimLeft(text, " ")
	return d != dialect.Postgres || !clean || strings.Contains(strings.TrimRight(text, "; "), ";") ||
		!slices.ContainsFunc(passing, func(p string) bool { return strings.HasPrefix(text, p) })
}

// bare returns the words of a statement in lower case with single spaces, without comments and literals. clean is false where the text can
// be read in more than one way: comments that a server runs, backslashes before quotes, disguises.
func bare(query string) (text string, clean bool) {
	if disguised(query) {
		return "", false
	}
	var b strings.Builder
	b.Grow(len(query) + 1)
	space := func() {
		if s := b.String(); s == "" || s[len(s)-1] != ' ' {
			b.WriteByte(' ')
		}
	}
	for i := 0; i < len(query); {
		c := query[i]
		rest := query[i:]
		switch {
		case strings.HasPrefix(rest, "--"), c == '#' && !strings.HasPrefix(rest, "#>") && !strings.HasPrefix(rest, "#-"):
			end := strings.IndexByte(rest, '\n')
			if end < 0 {
				end = len(rest)
			}
			if strings.HasPrefix(rest, "--") && len(rest) > 2 && rest[2] != ' ' && rest[2] != '\t' && rest[2] != '\n' && rest[2] != '-' {
				return "", false // a comment on PostgreSQL, two minuses on MySQL
			}
			if strings.Contains(strings.TrimSuffix(rest[:end], "\r"), "\r") {
				return "", false // it ends there on PostgreSQL alone
			}
			i += end
			space()
		case strings.HasPrefix(rest, "/*!"), strings.HasPrefix(rest, "/*M!"):
			return "", false
		case strings.HasPrefix(rest, "/*"):
			end := strings.Index(rest[2:], "*/")
			if end < 0 || strings.Contains(rest[2:3+end], "/*") {
				return "", false // they nest on PostgreSQL alone
			}
			i += end + 4
			space()
		case c == '\'' || c == '"' || c == '`':
			end := strings.IndexByte(rest[1:], c)
			if end < 0 || strings.Contains(rest[:end+1], `\`) {
				return "", false
			}
			i += end + 2 // a doubled quote begins another literal at once, which is the same
			space()
		case c == '$' && dollar(rest) != "":
			tag := dollar(rest)
			end := strings.Index(rest[len(tag):], tag)
			if end < 0 {
				return "", false
			}
			i += end + 2*len(tag)
			space()
		case c == ' ' || c == '\t' || c == '\n' || c == '\r' || c == '\f' || c == '\v':
			space()
			i++
		case c == 0 || c >= 0x80:
			b.WriteByte('?')
			i++
		default:
			if c >= 'A' && c <= 'Z' {
				c += 'a' - 'A'
			}
			b.WriteByte(c)
			i++
		}
	}
	return b.String() + " ", true
}

// dollar returns the tag of PostgreSQL's dollar quote with which text begins, or "".
func dollar(text string) string {
	for i := 1; i < len(text); i++ {
		switch c := text[i]; {
		case c == '$':
			return text[:i+1]
		case c >= '0' && c <= '9' && i > 1, c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c == '_', c >= 0x80:
		default:
			return ""
		}
	}
	return ""
}

func (v *verdicts) init(dialect.Dialect) { v.seed = maphash.MakeSeed() }
