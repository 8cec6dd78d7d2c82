package cursor

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"maps"
	"math"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// MaxEventID is the longest event ID in bytes. Proxies commonly allow 8 KiB for a header or URL.
	MaxEventID = 4096
	// maxQueryTopics is the most topics that every release accepts in the query form.
	maxQueryTopics = 16
	// queryEpochs is how many seen epochs the topics share in the query form, where each is long.
	queryEpochs = 4
	// shortMessageID is the length of the message IDs that are given up last. It fits a UUID.
	shortMessageID = 64
	// maxEventTopics is the most topics that ParseEventID accepts.
	maxEventTopics = 4096
	packedPrefix   = "2."
	digestSize     = 6
)

// An EventID holds the cursors of a plain EventSource. Its text has two forms.
//
// The query form, "topic=cursor&...", is used whenever it fits. The topics that the server
// subscribed follow "&&". In an ID without that separator, which a browser may have kept from an
// earlier release, any topic may be the server's.
//
// The packed form is "2." and base64url of a flag for Partial and the topics. It writes each node
// ID once, and a digest for a name that the next request supplies.
type EventID struct {
	Topics  []EventTopic
	Partial bool // topics were left out for lack of room
}

// An EventTopic is one topic of an EventID.
type EventTopic struct {
	Name     string // empty if only the digest is known
	Cursor   Cursor
	ByServer bool // the server subscribed it; Name is then set

	digest string
}

func digestOf(name string) string {
	sum := sha256.Sum256([]byte(name))
	return string(sum[:digestSize])
}

// Take removes a topic and returns its cursor.
func (id *EventID) Take(name string) (Cursor, bool) {
	digest := digestOf(name)
	for i, t := range id.Topics {
		if t.digest == digest || (t.digest == "" && t.Name == name) {
			id.Topics = slices.Delete(id.Topics, i, i+1)
			return t.Cursor, true
		}
	}
	return Cursor{}, false
}

// String returns at most MaxEventID bytes. It keeps only the latest epochs of each cursor. If that
// is not enough, it gives up the names of the server's topics, then long message IDs, then all
// message IDs, and last whole topics. None of that lets a client miss a message without a gap in a
// topic that it is subscribed to.
func (id EventID) String() string {
	if text, ok := id.query(); ok {
		return text
	}

	b, complete := id.pack(true, MaxText, MaxEventID)
	for _, maxLast := range []int{MaxText, shortMessageID, 0} {
		if !complete {
			b, complete = id.pack(false, maxLast, MaxEventID)
		}
	}
	return packedPrefix + base64.RawURLEncoding.EncodeToString(b)
}

// Packed returns the packed form with all topics and message IDs, however long it is.
func (id EventID) Packed() string {
	b, _ := id.pack(true, MaxText, math.MaxInt)
	return packedPrefix + base64.RawURLEncoding.EncodeToString(b)
}

// ParsePacked parses the result of Packed, which is untrusted input, if it has at most limit bytes.
func ParsePacked(s string, limit int) (EventID, error) {
	packed, ok := strings.CutPrefix(s, packedPrefix)
	if !ok || len(s) > limit {
		return EventID{}, errText
	}

	b, err := base64.RawURLEncoding.DecodeString(packed)
	if err != nil {
		return EventID{}, errText
	}
	return unpack(b)
}

// query returns the query form, or false if the ID cannot be written in it.
func (id EventID) query() (text string, ok bool) {
	if id.Partial || len(id.Topics) > maxQueryTopics {
		return "", false
	}

	var named, server []string
	for _, t := range id.Topics {
		if t.Name == "" {
			return "", false
		}

		c := t.Cursor
		c.Seen = c.Seen[:min(len(c.Seen), max(1, queryEpochs/len(id.Topics)))]
		if pair := queryEscape(t.Name) + "=" + queryEscape(c.String()); t.ByServer {
			server = append(server, pair)
		} else {
			named = append(named, pair)
		}
	}

	text = strings.Join(named, "&") + "&&" + strings.Join(server, "&")
	return text, len(text) <= MaxEventID
}

// commonBytes restores the frequent bytes that url.ParseQuery also reads without an escape.
var commonBytes = strings.NewReplacer("%2F", "/", "%3A", ":", "%7C", "|", "%2C", ",")

func queryEscape(s string) string { return commonBytes.Replace(url.QueryEscape(s)) }

// Flags of a topic in the packed form.
const (
	hasName   = 1 << iota // a name follows instead of a digest
	seenIsPos             // Seen holds Pos
	hasSeen               // a position for Seen follows
)

// pack encodes the topics that fit into a text of limit bytes, and reports whether all did. With
// names, it keeps the names of the server's topics. It leaves out message IDs longer than maxLast.
func (id EventID) pack(names bool, maxLast, limit int) (b []byte, complete bool) {
	b = []byte{0}
	if id.Partial {
		b[0] = 1
	}

	var nodes []string
	text := func(s string) { b = append(binary.AppendUvarint(b, uint64(len(s))), s...) }
	position := func(p Position) {
		k := slices.Index(nodes, p.Epoch.Node) + 1
		b = binary.AppendUvarint(b, uint64(k))
		if k == 0 {
			nodes = append(nodes, p.Epoch.Node)
			text(p.Epoch.Node)
		}
		b = binary.AppendUvarint(binary.AppendUvarint(b, p.Epoch.N), p.Offset)
	}

	for _, t := range id.Topics {
		start := len(b)
		c := t.Cursor
		b = append(b, 0) // the flags
		switch {
		case t.ByServer && names:
			b[start] |= hasName
			text(t.Name)
		case t.digest != "":
			b = append(b, t.digest...)
		default:
			b = append(b, digestOf(t.Name)...)
		}

		position(c.Pos)
		if len(c.Seen) > 0 && c.Seen[0] == c.Pos {
			b[start] |= seenIsPos
		} else if len(c.Seen) > 0 {
			b[start] |= hasSeen
			position(c.Seen[0])
		}

		if len(c.Last) > maxLast {
			c.Last = ""
		}
		text(c.Last)

		// If this topic does not fit, end before it and set the flag for Partial.
		if len(packedPrefix)+base64.RawURLEncoding.EncodedLen(len(b)) > limit {
			b[0] = 1
			return b[:start], false
		}
	}
	return b, true
}

// ParseEventID parses an event ID, which is untrusted input from a client.
func ParseEventID(s string) (id EventID, err error) {
	if strings.HasPrefix(s, packedPrefix) && !strings.Contains(s, "=") {
		return ParsePacked(s, MaxEventID)
	}

	named, server, marked := strings.Cut(s, "&&")
	for i, part := range []string{named, server} {
		values, err := url.ParseQuery(part)
		if err != nil || len(id.Topics)+len(values) > maxEventTopics {
			return EventID{}, errText
		}

		for _, name := range slices.Sorted(maps.Keys(values)) {
			c, err := Parse(values.Get(name))
			if err != nil || c.IsZero() || name == "" {
				return EventID{}, errText
			}
			id.Topics = append(id.Topics, EventTopic{Name: name, Cursor: c, ByServer: i == 1 || !marked})
		}
	}
	return id, nil
}

// unpack decodes the result of pack.
func unpack(b []byte) (id EventID, err error) {
	number := func() uint64 {
		u, n := binary.Uvarint(b)
		if n <= 0 {
			b = nil
			err = errText
			return 0
		}
		b = b[n:]
		return u
	}

	take := func(n uint64) (s string) {
		if n > uint64(len(b)) {
			b = nil
			err = errText
			return ""
		}
		s, b = string(b[:n]), b[n:]
		return s
	}

	text := func() string {
		s := take(number())
		if !utf8.ValidString(s) {
			err = errText
		}
		return s
	}

	var nodes []string
	position := func() Position {
		k := number()
		if k == 0 {
			nodes = append(nodes, text())
			k = uint64(len(nodes))
		} else if k > uint64(len(nodes)) {
			err = errText
			return Position{}
		}
		return Position{Epoch: Term{Node: nodes[k-1], N: number()}, Offset: number()}
	}

	id.Partial = number() != 0
	for len(b) > 0 && err == nil {
		flags := number()
		t := EventTopic{ByServer: flags&hasName != 0}
		if t.ByServer {
			t.Name = text()
		} else {
			t.digest = take(digestSize)
		}

		t.Cursor.Pos = position()
		if flags&seenIsPos != 0 {
			t.Cursor.Seen = []Position{t.Cursor.Pos}
		} else if flags&hasSeen != 0 {
			t.Cursor.Seen = []Position{position()}
		}
		t.Cursor.Last = text()

		if t.Cursor.IsZero() || (t.Name == "" && t.ByServer) {
			err = errText
		}
		id.Topics = append(id.Topics, t)
	}

	if err != nil {
		return EventID{}, err
	}
	return id, nil
}
