// Package export writes and reads the files of the message export.
package export

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/nines-go/nines/examples/chat/internal/store"
)

// Format is a file format.
type Format struct {
	Extension   string
	ContentType string
	Encode      func([]store.Message) ([]byte, error)
	decode      func(io.Reader) ([]Record, error)
}

// The formats.
var (
	JSONLines = Format{".jsonl.gz", "application/gzip", encodeLines, decodeLines}
	CSV       = Format{".csv", "text/csv; charset=utf-8", encodeCSV, decodeCSV}
)

// Record identifies an exported message.
type Record struct {
	Seq         int64
	At          int64 // milliseconds since 1970
	Fingerprint string
}

// RecordOf returns what Read reports for m.
func RecordOf(m store.Message) Record { return Record{m.Seq, m.At, Fingerprint(m)} }

// Fingerprint identifies a message by what its sender chose, which a repeated post keeps.
func Fingerprint(m store.Message) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", []string{m.ID, m.Room, m.User, m.Text, m.File})))
}

// Read returns the records of a file, at least one. The file's name selects the format.
func Read(name string, r io.Reader) ([]Record, error) {
	format := JSONLines
	if strings.HasSuffix(name, CSV.Extension) {
		format = CSV
	}
	list, err := format.decode(r)
	if err == nil && len(list) == 0 {
		err = io.ErrUnexpectedEOF
	}
	return list, err
}

func encodeLines(list []store.Message) ([]byte, error) {
	var file bytes.Buffer
	z := gzip.NewWriter(&file)
	lines := json.NewEncoder(z)
	for _, m := range list {
		if err := lines.Encode(m); err != nil {
			return nil, err
		}
	}
	err := z.Close()
	return file.Bytes(), err
}

func decodeLines(r io.Reader) (list []Record, err error) {
	z, err := gzip.NewReader(r)
	if err != nil {
		return nil, err
	}
	for lines := json.NewDecoder(z); ; {
		var m store.Message
		if err := lines.Decode(&m); err == io.EOF {
			return list, nil
		} else if err != nil {
			return nil, err
		}
		list = append(list, RecordOf(m))
	}
}
