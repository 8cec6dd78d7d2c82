package statement

import (
	"regexp"
	"strings"

	"github.com/nines-go/nines/internal/dialect"
)

// split returns the heads of the statements in query. escaping lists the quotes between which a
// backslash escapes. It stops reading at the head of the last statement.
func split(d dialect.Dialect, query, escaping string) (heads []head, wellFormed bool) {
	mysql := d == dialect.MySQL
	lastSemicolon := strings.LastIndexByte(strings.TrimRight(query, "; \t\r\n"), ';')
	for i, words := 0, 0; i < len(query) && (i <= lastSemicolon || words < 3); {
		rest := query[i:]
		if mysql && (strings.HasPrefix(rest, "/*!") || strings.HasPrefix(rest, "/*M!")) &&
			(words == 0 || i < lastSemicolon) {
			return append(heads, head{}), true // whether this is code depends on the server's version
		}
		n := tokenLen(d, rest, escaping)
		switch {
		case n == 0:
			return nil, false
		case rest[0] == ';':
			words = 0
		case inWord(rest[0]) && words < 3:
			word := strings.ToLower(rest[:n])
			if words == 0 {
				autocommit := mysql && word == "set" && strings.Contains(strings.ToLower(rest), "autocommit")
				heads = append(heads, head{autocommit: autocommit})
			}
			heads[len(heads)-1].words[words] = word
			words++
		}
		i += n
	}
	return heads, true
}

var dollarTag = regexp.MustCompile(`^\$([A-Za-z_[:^ascii:]][\w[:^ascii:]]*)?\$`)

// tokenLen returns the length of the comment, literal, word or symbol at the start of s, or 0 if it
// is not terminated.
func tokenLen(d dialect.Dialect, s, escaping string) int {
	mysql, postgres := d == dialect.MySQL, d == dialect.Postgres
	n := 1
	switch c := s[0]; {
	case strings.HasPrefix(s, "--") && (!mysql || len(s) == 2 || s[2] <= ' '), mysql && c == '#':
		for n < len(s) && s[n] != '\n' && (s[n] != '\r' || !postgres) {
			n++
		}
	case strings.HasPrefix(s, "/*"):
		return commentLen(s, postgres)
	case c == '\'', c == '"', c == '`' && !postgres:
		return quotedLen(s, 0, strings.IndexByte(escaping, c) >= 0)
	case postgres && c|0x20 == 'e' && strings.HasPrefix(s[1:], "'"):
		return quotedLen(s, 1, true)
	case postgres && c == '$' && dollarTag.MatchString(s):
		tag := dollarTag.FindString(s)
		if end := strings.Index(s[len(tag):], tag); end >= 0 {
			return end + 2*len(tag)
		}
		return 0
	case inWord(c):
		for n < len(s) && inWord(s[n]) {
			n++
		}
	}
	return n
}

func inWord(c byte) bool {
	return 'a' <= c|0x20 && c|0x20 <= 'z' || '0' <= c && c <= '9' || c == '_' || c == '$' || c >= 0x80
}

func quotedLen(s string, open int, escapes bool) int {
	for i, quote := open+1, s[open]; i < len(s); i++ {
		if s[i] == '\\' && escapes || s[i] == quote && i+1 < len(s) && s[i+1] == quote {
			i++
		} else if s[i] == quote {
			return i + 1
		}
	}
	return 0
}

func commentLen(s string, nests bool) int {
	for i, depth := 2, 1; i+1 < len(s); i++ {
		if s[i:i+2] == "*/" {
			if i, depth = i+1, depth-1; depth == 0 {
				return i + 1
			}
		} else if nests && s[i:i+2] == "/*" {
			i, depth = i+1, depth+1
		}
	}
	return 0
}
