package export

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/store"
)

// A file has the fingerprint as a column, because CSV readers do not keep the line ends in a text.
var columns = []string{"seq", "time", "id", "room", "user", "text", "file", "fingerprint"}

const timeLayout = "2006-01-02T15:04:05.000Z"

// CSVHeader is the first line of a CSV file.
var CSVHeader = strings.Join(columns, ",") + "\r\n"

func encodeCSV(list []store.Message) ([]byte, error) { return AppendCSV([]byte(CSVHeader), list), nil }

// AppendCSV appends a row of RFC 4180 for each message. Unlike encoding/csv it quotes every text, so
// that a spreadsheet that splits at commas and at other characters starts no cell inside one.
func AppendCSV(start []byte, list []store.Message) []byte {
	file := bytes.NewBuffer(start)
	for _, m := range list {
		fmt.Fprintf(file, "%d,%s", m.Seq, time.UnixMilli(m.At).UTC().Format(timeLayout))
		for _, text := range []string{m.ID, m.Room, m.User, m.Text, m.File, Fingerprint(m)} {
			file.WriteString(`,"` + strings.ReplaceAll(inert(text), `"`, `""`) + `"`)
		}
		file.WriteString("\r\n")
	}
	return file.Bytes()
}

// blank matches what an importer may drop from the start of a cell: quotes, white space and
// invisible characters. sign matches the start of a formula, after any apostrophes, so that the
// apostrophes that inert adds differ from those of the text.
const (
	blank = `(?:"|[^\pL\pM\pN\pP\pS])`
	sign  = `'*[-=+@＝＋－＠]`
)

var (
	unsafeStart = regexp.MustCompile(`^(?:'|[^\pL\pM\pN\pP\pS]|` + blank + `*` + sign + `)`)
	// A spreadsheet that does not split at commas does not see where the quotes begin. It starts a
	// cell after each semicolon or tab, and a row after each line break.
	unsafeCell = regexp.MustCompile(`([;\t-\r\x{85}\x{2028}\x{2029}]` + blank + `*)(` + sign + `)`)
)

// inert adds an apostrophe wherever a spreadsheet could start a formula. INTEGRATIONS.md says how
// to remove them.
func inert(text string) string {
	if unsafeStart.MatchString(text) {
		text = "'" + text
	}
	return unsafeCell.ReplaceAllString(text, "$1'$2")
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
