package frame

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"unicode/utf8"
)

// A binary frame is a frame without data, a line feed, and the bytes of the data.

const (
	textEnd   = `,"text":true}`
	base64End = `,"base64":true}`
)

// HasEncodedData reports whether b ends like a frame whose data is text or base64.
func HasEncodedData(b []byte) bool {
	return len(b) > len(base64End) && b[len(b)-2] == 'e' &&
		(string(b[len(b)-len(textEnd):]) == textEnd || string(b[len(b)-len(base64End):]) == base64End)
}

// ToBinary returns the binary form of a frame that this package has encoded. It returns nil unless
// the data is base64, or text with control characters, each of which takes six bytes in JSON.
func ToBinary(b []byte) []byte {
	head, rest, _ := bytes.Cut(b, []byte(dataKey))
	if quoted, ok := bytes.CutSuffix(rest, []byte(base64End)); ok {
		out := append(slices.Grow([]byte(nil), len(b)), head...)
		out, err := base64.StdEncoding.AppendDecode(append(out, "}\n"...), bytes.Trim(quoted, `"`))
		if err != nil {
			return nil
		}
		return out
	}

	var text string
	quoted, ok := bytes.CutSuffix(rest, []byte(textEnd))
	if !ok || !bytes.Contains(quoted, []byte(`\u00`)) || json.Unmarshal(quoted, &text) != nil {
		return nil
	}
	return slices.Concat(head, []byte(textEnd+"\n"), []byte(text))
}

var errBinary = errors.New("frame: a binary frame must begin with a line of JSON")

// DecodeBinary parses the first line of a binary frame into v. The data shares memory with b.
func DecodeBinary(b []byte, v any) (data []byte, err error) {
	head, data, ok := bytes.Cut(b, []byte("\n"))
	if !ok || !bytes.HasPrefix(head, []byte("{")) || !utf8.Valid(head) {
		return nil, errBinary
	}
	return data, json.Unmarshal(head, v)
}

// EncodeCall encodes a client's frame with data that the hub restores byte for byte. The result is
// a binary frame if those are allowed and the data is not JSON.
func EncodeCall(f Client, data []byte, allowBinary bool) (b []byte, binary bool) {
	// A hub does not count the white space around a JSON value as data.
	padded := len(bytes.Trim(data, whiteSpace)) != len(data)
	switch {
	case allowBinary && (padded || !embeddable(data)):
		return slices.Concat(Marshal(f), []byte("\n"), data), true
	case padded && utf8.Valid(data):
		f.Data = Marshal(string(data))
		f.Text = true
		return Marshal(f), false
	}
	return WithData(f, data), false
}

// WithExact adds the member exact to a frame with JSON data, for a transport that would change the
// data's white space.
func WithExact(b []byte) []byte {
	head, rest, ok := bytes.Cut(b, []byte(dataKey))
	if !ok {
		return b
	}
	return slices.Concat(head, []byte(`,"exact":`), Marshal(string(rest[:len(rest)-1])), b[len(head):])
}
