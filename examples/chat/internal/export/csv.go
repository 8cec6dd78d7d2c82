package export

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/nines-go/nines/examples/chat/internal/store"
)

// A file has the fingerprint as a column, because CSV readers do not keep the line ends in a text.
var columns = []string{"seq", "time", "id", "room", "user", "text", "file", "fingerprint"}

const timeLayout = "2006-01-02T15:04:05.000Z"

// encodeCSV writes RFC 4180. Unlike encoding/csv it quotes every text, so that a spreadsheet that
// also splits at semicolons or tabs starts no cell inside one.
func encodeCSV(list []store.Message) ([]byte, error) {
	var file bytes.Buffer
	file.WriteString(strings.Join(columns, ",") + "\r\n")
	for _, m := range list {
		fmt.Fprintf(&file, "%d,%s", m.Seq, time.UnixMilli(m.At).UTC().Format(timeLayout))
		for _, text := range []string{m.ID, m.Room, m.User, m.Text, m.File, Fingerprint(m)} {
			file.WriteString(`,"` + strings.ReplaceAll(inert(text), `"`, `""`) + `"`)
		}
		file.WriteString("\r\n")
	}
	return file.Bytes(), nil
}

// inert prepends an apostrophe to a text that a spreadsheet could take for a formula. That includes
// any text that starts with an invisible character, which importers may trim. A text that starts
// with an apostrophe gets one too, so that removing a leading apostrophe always restores the text.
func inert(text string) string {
	unsafe := func(r rune) bool {
		return strings.ContainsRune("=+-@＝＋－＠'", r) || unicode.IsSpace(r) || !unicode.IsGraphic(r)
	}
	if strings.IndexFunc(text, unsafe) == 0 {
		return "'" + text
	}
	return text
}

func decodeCSV(r io.Reader) (list []Record, err error) {
	rows := csv.NewReader(r)
	if header, err := rows.Read(); err != nil {
		return nil, err
	} else if !slices.Equal(header, columns) {
		return nil, errors.New("its first line does not name the columns of an export")
	}
	for {
		row, err := rows.Read()
		if err == io.EOF {
			return list, nil
		} else if err != nil {
			return nil, err
		}
		seq, badSeq := strconv.ParseInt(row[0], 10, 64)
		at, badTime := time.Parse(timeLayout, row[1])
		if err := errors.Join(badSeq, badTime); err != nil {
			return nil, err
		}
		list = append(list, Record{seq, at.UnixMilli(), row[len(row)-1]})
	}
}
