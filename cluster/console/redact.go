package console

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

const hidden = "(secret)"

// hider takes secrets out of texts: those that it was told of, and whatever looks like one.
type hider struct {
	exact *strings.Replacer
	isKey func(b []byte) bool // of the cluster; nil: not known
}

const (
	minSecret  = 4 // bytes: shorter ones would hide half of every text
	minEncoded = 8 // the same, of the encoded forms
)

// hider knows the secrets of the program, and the keys of the cluster.
func (h *Handler) hider() hider {
	hide := newHider(h.cfg.Secrets)
	hide.isKey = h.cfg.Node.HasKey
	return hide
}

func newHider(secrets func() []string) hider {
	if secrets == nil {
		return hider{}
	}
	var all []string
	for _, s := range secrets() {
		if len(s) >= minSecret {
			all = append(all, spellings(s)...)
		}
	}
	if len(all) == 0 {
		return hider{}
	}
	slices.SortFunc(all, func(a, b string) int { return len(b) - len(a) }) // a secret may be within another
	pairs := make([]string, 0, 2*len(all))
	for _, s := range slices.Compact(all) {
		pairs = append(pairs, s, hidden)
	}
	return hider{exact: strings.NewReplacer(pairs...)}
}

// spellings are the ways in which a secret may stand in a text: as it is, quoted, escaped, and encoded.
func spellings(s string) []string {
	quoted, _ := json.Marshal(s)
	all := []string{s, url.QueryEscape(s), url.PathEscape(s), string(quoted[1 : len(quoted)-1])}
	if len(s) < minEncoded {
		return all
	}
	for _, e := range []*base64.Encoding{base64.StdEncoding, base64.URLEncoding, base64.RawStdEncoding, base64.RawURLEncoding} {
		all = append(all, e.EncodeToString([]byte(s)))
	}
	return append(all, fmt.Sprintf("%x", s), fmt.Sprintf("%X", s))
}

const names = `(?:passw(?:or)?d|passphrase|pwd|secret|token|api[_-]?key|access[_-]?key|private[_-]?key|encryption[_-]?key|signing[_-]?key|cluster[_-]?keys?|sslkey|authorization|cookie|credentials?|signature)`

// hints are in every line that has a name, or the scheme of inBearer.
var hints = []string{"passw", "passphrase", "pwd", "secret", "token", "key", "authorization", "cookie", "credential", "signature", "bearer", "basic"}

var (
	secretNames = regexp.MustCompile(`(?i)(` + names + `|dsn|data_?source)`)
	inPEM       = regexp.MustCompile(`(?s)(-----BEGIN [A-Z ]*PRIVATE KEY-----).*?(-----END|$)`)
	inURL       = regexp.MustCompile(`([a-zA-Z][a-zA-Z0-9+.-]*://[^\s/:@"']*):([^\s"']+)@`)
	inDSN       = regexp.MustCompile(`(^|[\s"'(=])([A-Za-z0-9_.-]+):([^\s"']+)@(tcp|unix|udp)?\(`)
	named       = `(?i)\b((?:[a-z0-9]+[_-])*` + names + `(?:[_-][a-z0-9]+)*["']?\s*[=:]\s*`
	inQuotes    = regexp.MustCompile(named + `")(?:[^"\\]|\\.)+`)
	inQuote     = regexp.MustCompile(named + `')(?:[^'\\]|\\.)+`)
	inPairs     = regexp.MustCompile(named + `)((?:bearer\s+|basic\s+)?[^\s&;,"'}\]]+)`)
	inKeywords  = regexp.MustCompile(`(?i)((?:^|\s)(?:ssl)?password\s*=\s*)[^\s"'](?:\\.|\S)*`) // of libpq: only white space ends it
	inBearer    = regexp.MustCompile(`(?i)\b(bearer|basic)\s+[A-Za-z0-9._~+/=-]{8,}`)
	inJSON      = regexp.MustCompile(`"(?:[^"\\]|\\.)*"(?:\s*:)?`)
)

// text takes secrets out of a text, line by line but for those that go over several.
func (h hider) text(s string) string {
	if h.exact != nil {
		s = h.exact.Replace(s)
	}
	if strings.Contains(s, "-----BEGIN ") {
		s = inPEM.ReplaceAllString(s, "${1}"+hidden+"${2}")
	}
	var b strings.Builder
	for line := range strings.Lines(s) {
		b.WriteString(h.line(line))
	}
	return b.String()
}

// line looks first whether the expressions, which are slow, can find anything.
func (h hider) line(s string) string {
	if strings.Contains(s, "@") {
		s = inURL.ReplaceAllString(s, "${1}:"+hidden+"@")
		s = inDSN.ReplaceAllString(s, "${1}${2}:"+hidden+"@${4}(")
	}
	lower := strings.ToLower(s)
	if slices.ContainsFunc(hints, func(hint string) bool { return strings.Contains(lower, hint) }) {
		s = inQuotes.ReplaceAllString(s, "${1}"+hidden)
		s = inQuote.ReplaceAllString(s, "${1}"+hidden)
		s = inKeywords.ReplaceAllString(s, "${1}"+hidden)
		s = inPairs.ReplaceAllString(s, "${1}"+hidden)
		s = inBearer.ReplaceAllString(s, "${1} "+hidden)
	}
	return h.keys(s)
}

// keys takes out the keys of the cluster, however they are written, and what looks like one: 32 bytes in base64 with its padding. Without that it
// may be a hash, which people compare.
func (h hider) keys(s string) string {
	var b strings.Builder
	done := 0 // up to there s is in b
	for at := 0; at < len(s); at++ {
		begin := at
		for at < len(s) && inBase64(s[at]) {
			at++
		}
		run := s[begin:at]
		if len(run) != 43 && len(run) != 64 {
			continue
		}
		key, err := hex.DecodeString(run)
		if err != nil {
			key, err = base64.RawStdEncoding.DecodeString(strings.NewReplacer("-", "+", "_", "/").Replace(run))
		}
		if len(run) == 43 && strings.HasPrefix(s[at:], "=") {
			at++
		} else if err != nil || h.isKey == nil || !h.isKey(key) {
			continue
		}
		b.WriteString(s[done:begin] + hidden)
		done = at
	}
	return b.String() + s[done:]
}

func inBase64(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '+' || c == '/' || c == '-' || c == '_'
}

// file takes secrets out of a file of the bundle: out of the strings of JSON, so that it stays JSON, or out of the whole text.
func (h hider) file(name string, b []byte) []byte {
	switch {
	case bytes.IndexByte(b, 0) >= 0: // no text
		return b
	case strings.HasSuffix(name, ".json"):
		return h.json(b)
	case strings.HasSuffix(name, ".jsonl"):
		var out []byte
		for line := range bytes.Lines(b) {
			out = append(out, h.json(line)...)
		}
		return out
	}
	return []byte(h.text(string(b)))
}

// json takes secrets out of the strings of a JSON document and leaves the rest of it as it is.
func (h hider) json(b []byte) []byte {
	if !json.Valid(b) {
		return []byte(h.text(string(b)))
	}
	name := ""
	return inJSON.ReplaceAllFunc(b, func(found []byte) []byte {
		quoted, isName := bytes.CutSuffix(found, []byte(":"))
		quoted = bytes.TrimSpace(quoted)
		var was string
		if json.Unmarshal(quoted, &was) != nil {
			return found
		}
		if isName {
			name = was
		}
		is := h.text(was)
		if !isName {
			is = h.value(name, was)
		}
		if is == was {
			return found
		}
		var out bytes.Buffer
		enc := json.NewEncoder(&out)
		enc.SetEscapeHTML(false)
		_ = enc.Encode(is) // a string always encodes
		return append(bytes.TrimSpace(out.Bytes()), found[len(quoted):]...)
	})
}

// value takes secrets out of the value of an attribute: all of it when its name says so.
func (h hider) value(name, s string) string {
	if s != "" && secretNames.MatchString(name) {
		return hidden
	}
	return h.text(s)
}
