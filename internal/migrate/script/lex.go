package script

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/nines-go/nines/internal/dialect"
)

// Syntax is a dialect together with the session settings that change how it quotes.
type Syntax struct {
	Dialect dialect.Dialect
	// Mode is sql_mode on MySQL and standard_conforming_strings on PostgreSQL. The empty string
	// stands for the server's default.
	Mode string
}

// escapes reports whether a backslash escapes the next character between such quotes.
func (s Syntax) escapes(quote byte) bool {
	switch s.Dialect {
	case dialect.Postgres:
		return quote == '\'' && strings.EqualFold(s.Mode, "off")
	case dialect.MySQL:
		literal := quote == '\'' || quote == '"' && !strings.Contains(s.Mode, "ANSI")
		return literal && !strings.Contains(s.Mode, "NO_BACKSLASH_ESCAPES")
	}
	return false
}

type kind int

const (
	space kind = iota
	lineComment
	blockComment
	versionMark // either end of an executable comment of MySQL
	delimiter   // the string that a DELIMITER command has set
	quoted
	bare // a word or a single symbol
)

// BOM is the byte order mark that some editors put at the start of a UTF-8 file.
const BOM = "\ufeff"

type lexer struct {
	Syntax
	delimiter  string // empty while the semicolon ends statements
	executable bool   // inside /*! ... */
}

var (
	dollarTag    = regexp.MustCompile(`^\$([A-Za-z_[:^ascii:]][\w[:^ascii:]]*)?\$`)
	versionStart = regexp.MustCompile(`^/\*M?!\d*`)
	continuation = regexp.MustCompile(`^[ \t\r]*(--.*)?\n(\s|--.*\n)*'`)
)

// next returns the kind and length of the token that s starts with. previous is the preceding word
// of the statement, and lineStart says that only white space precedes s on its line.
func (l *lexer) next(s, previous string, lineStart bool) (kind, int, error) {
	mysql, postgres := l.Dialect == dialect.MySQL, l.Dialect == dialect.Postgres
	switch c := s[0]; {
	case c <= ' ':
		return space, 1, nil
	case strings.HasPrefix(s, BOM):
		return space, len(BOM), nil
	case l.atDelimiter(s):
		return delimiter, len(l.delimiter), nil
	case strings.HasPrefix(s, "--") && (!mysql || lineStart || !tightComment(s)), mysql && c == '#':
		return lineComment, len(firstLine(s)), nil
	case mysql && c == '/' && versionStart.MatchString(s):
		l.executable = true
		return versionMark, len(versionStart.FindString(s)), nil
	case l.executable && strings.HasPrefix(s, "*/"):
		l.executable = false
		return versionMark, 2, nil
	case strings.HasPrefix(s, "/*"):
		return scanComment(s, postgres)
	case c == '\'', c == '"', c == '`' && !postgres:
		return l.scanQuoted(s, 0, l.escapes(c))
	case postgres && (c == 'E' || c == 'e') && strings.HasPrefix(s[1:], "'"):
		return l.scanQuoted(s, 1, true)
	case c == '[' && l.Dialect == dialect.SQLite:
		return scanBetween(s, "[", "]")
	case c == '$' && (postgres || mysql && previous == "AS") && dollarTag.MatchString(s):
		tag := dollarTag.FindString(s)
		return scanBetween(s, tag, tag)
	}
	n := 1
	for inWord(s[0]) && n < len(s) && inWord(s[n]) && !l.atDelimiter(s[n:]) {
		n++
	}
	return bare, n, nil
}

func (l *lexer) atDelimiter(s string) bool {
	return l.delimiter != "" && !l.executable && strings.HasPrefix(s, l.delimiter)
}

// tightComment reports whether s starts with two dashes and no space, which is no comment to MySQL.
func tightComment(s string) bool { return len(s) > 2 && s[:2] == "--" && s[2] > ' ' }

func inWord(c byte) bool {
	return c == '_' || c == '$' || c >= 0x80 || '0' <= c && c <= '9' || 'a' <= c|0x20 && c|0x20 <= 'z'
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(s, "\n")
	return line
}

func (l *lexer) scanQuoted(s string, open int, escapes bool) (kind, int, error) {
	quote := s[open]
	for i := open + 1; i < len(s); i++ {
		switch {
		case s[i] == '\\' && escapes, s[i] == quote && i+1 < len(s) && s[i+1] == quote:
			i++
		case s[i] != quote:
		case escapes && l.Dialect == dialect.Postgres && continuation.MatchString(s[i+1:]):
			i += len(continuation.FindString(s[i+1:])) // an E string continues on the next line
		default:
			return quoted, i + 1, nil
		}
	}
	return 0, 0, fmt.Errorf("the quote %c is never closed", quote)
}

func scanBetween(s, open, end string) (kind, int, error) {
	i := strings.Index(s[len(open):], end)
	if i < 0 {
		return 0, 0, fmt.Errorf("the quote %s is never closed", open)
	}
	return quoted, len(open) + i + len(end), nil
}

func scanComment(s string, nests bool) (kind, int, error) {
	for i, depth := 2, 1; i+1 < len(s); i++ {
		switch pair := s[i : i+2]; {
		case pair == "*/" && depth == 1:
			return blockComment, i + 2, nil
		case pair == "*/":
			i, depth = i+1, depth-1
		case pair == "/*" && nests:
			i, depth = i+1, depth+1
		}
	}
	return 0, 0, errors.New("the comment /* is never closed")
}
