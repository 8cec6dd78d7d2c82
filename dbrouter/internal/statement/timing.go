package statement

import (
	"slices"
	"strings"

	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/sqltoken"
)

// Timing says how a query relates to the server's statement timeout.
type Timing int

// The timings.
const (
	Timed   Timing = iota // it is one statement, which the timeout ends
	Lengthy               // it may outlast the timeout, but does not change it
	Untimed               // it may outlast the timeout, or change it for the work that follows
)

var (
	timeoutNames = []string{"statement_timeout", "max_statement_time", "max_execution_time"}

	// These start the statements that a server times as a whole, or that never take long.
	timedVerbs = []string{"select", "insert", "update", "delete", "with", "merge", "replace", "values",
		"table", "set", "savepoint", "release", "rollback", "begin", "start"}
	timedPostgresVerbs = []string{"show", "lock", "declare", "fetch", "move", "close", "notify", "listen"}
	// These start the utility statements that have no reason to change a setting.
	lengthyVerbs = []string{"create", "alter", "drop", "truncate", "analyze", "vacuum", "show", "describe"}
)

// TimingOf returns the timing of query, and Untimed if in doubt. It cannot see what a stored
// function does. It can run for every statement, so it avoids allocations.
func TimingOf(d dialect.Dialect, query string) Timing {
	verb, rest := firstWord(d, query)
	second, _ := firstWord(d, rest)
	postgres := d == dialect.Postgres
	switch {
	case namesTimeout(query), !isSingle(d, query):
		return Untimed
	case postgres && setsComputedName(query), oneOf(verb, "set") && oneOf(second, "statement"):
		return Untimed
	case oneOf(verb, timedVerbs...), postgres && oneOf(verb, timedPostgresVerbs...):
		return Timed
	case oneOf(verb, lengthyVerbs...):
		return Lengthy
	}
	return Untimed
}

// namesTimeout reports whether text contains the name of a statement timeout. Strings and comments
// count, because set_config and optimizer hints take the name there.
func namesTimeout(text string) bool {
	return slices.ContainsFunc(timeoutNames, func(name string) bool {
		_, found := afterName(text, name)
		return found
	})
}

// setsComputedName reports whether query calls set_config with a name that is not a literal.
func setsComputedName(query string) bool {
	for {
		rest, found := afterName(query, "set_config")
		if !found {
			return false
		}
		query = strings.TrimLeft(rest, "( \t\r\n")
		if !strings.HasPrefix(query, "'") {
			return true
		}
	}
}

// afterName returns what follows the first occurrence of name in text, in any case. The name must
// contain an underscore, which has no case and can therefore be searched for quickly.
func afterName(text, name string) (rest string, found bool) {
	underscore := strings.IndexByte(name, '_')
	for start := 0; start+len(name) <= len(text); start++ {
		skip := strings.IndexByte(text[start+underscore:], '_')
		if skip < 0 {
			break
		}
		start += skip
		end := start + len(name)
		if end <= len(text) && strings.EqualFold(text[start:end], name) {
			return text[end:], true
		}
	}
	return "", false
}

// firstWord skips comments and opening parentheses. The word is empty if anything else precedes it.
func firstWord(d dialect.Dialect, text string) (word, rest string) {
	for text != "" {
		kind, n := sqltoken.Syntax{Dialect: d}.Next(text)
		if kind == sqltoken.Word {
			return text[:n], text[n:]
		}
		if !isBlank(kind) && text[0] != '(' {
			break
		}
		text = text[n:]
	}
	return "", ""
}

// isSingle reports whether query is certain to have at most one statement.
func isSingle(d dialect.Dialect, query string) bool {
	if !strings.Contains(strings.TrimRight(query, "; \t\r\n"), ";") {
		return true
	}
	for _, escaping := range sqltoken.EscapeModes(d, query) {
		ended := false
		for rest := query; rest != ""; {
			kind, n := sqltoken.Syntax{Dialect: d, Escapes: escaping}.Next(rest)
			if kind == sqltoken.Executable || kind == sqltoken.Unterminated || ended && !isBlank(kind) {
				return false
			}
			ended = ended || rest[0] == ';'
			rest = rest[n:]
		}
	}
	return true
}

func isBlank(kind sqltoken.Kind) bool {
	return kind == sqltoken.Space || kind == sqltoken.LineComment || kind == sqltoken.BlockComment
}

func oneOf(word string, words ...string) bool {
	return slices.ContainsFunc(words, func(w string) bool { return strings.EqualFold(word, w) })
}
