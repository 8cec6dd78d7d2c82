package export_test

import (
	"bytes"
	"encoding/csv"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/export"
	"github.com/nines-go/nines/examples/chat/internal/store"
)

// cells returns the row of a message that has text in every field that a user can choose.
func cells(t *testing.T, text string) []string {
	file, err := export.CSV.Encode([]store.Message{{Seq: 7, At: 1500, ID: text, Room: text, User: text, Text: text, File: text}})
	require.NoError(t, err)
	rows, err := csv.NewReader(bytes.NewReader(file)).ReadAll()
	require.NoError(t, err)
	require.Len(t, rows, 2)
	require.Equal(t, []string{"7", "1970-01-01T00:00:01.500Z"}, rows[1][:2])
	return rows[1][2:7]
}

func TestCSVHasNoFormulas(t *testing.T) {
	for _, text := range []string{
		"=1+1", "+1", "-1", "@SUM(A1)", " =1", "\u00a0=1", "\u200b=1", "\ufeff=1", "＝1", "'=1", `"=1`,
	} {
		for _, cell := range cells(t, text) {
			require.Equal(t, "'"+text, cell)
		}
	}
	for text, want := range map[string]string{
		"see;=1+1;here": "see;'=1+1;here", "a\t+1": "a\t'+1", "a\r-1": "a\r'-1", "\n@a": "'\n'@a",
		`a; "=1`: `a; "'=1`, "a;'=1": "a;''=1", "a;;\u200b＝1": "a;;\u200b'＝1", "a\u2028=1": "a\u2028'=1",
	} {
		for _, cell := range cells(t, text) {
			require.Equal(t, want, cell)
		}
	}
	for _, text := range []string{
		"", "1+1=2", `a",=1,"b`, "two\nlines", "größe 日本語", "hi, @ann; 'tis\t2 - 1", `"so"; "so"`,
	} {
		for _, cell := range cells(t, text) {
			require.Equal(t, text, cell)
		}
	}
}

// restore undoes the escaping as INTEGRATIONS.md describes it.
func restore(cell string) string {
	return added.ReplaceAllString(strings.TrimPrefix(cell, "'"), "$1$2")
}

var added = regexp.MustCompile(`([;\t-\r\x{85}\x{2028}\x{2029}](?:"|[^\pL\pM\pN\pP\pS])*)'('*[-=+@＝＋－＠])`)

func FuzzCSVCells(f *testing.F) {
	for _, text := range []string{"see;=1+1;here", "a\n\n =1", "a\t\"=1\"", "';'=1;''-", "=;", "a;\"", "a\r=1"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if !utf8.ValidString(text) {
			return
		}
		for _, cell := range cells(t, text) {
			if !strings.Contains(text, "\r\n") { // The reader drops that carriage return.
				require.Equal(t, text, restore(cell))
			}
		}
		file, err := export.CSV.Encode([]store.Message{{ID: text, Room: text, User: text, Text: text, File: text}})
		require.NoError(t, err)
		// A spreadsheet that does not split at commas misses the quotes, and may start a cell anywhere.
		all := strings.FieldsFunc(string(file), func(r rune) bool { return strings.ContainsRune(";\t\r\n", r) })
		for _, cell := range append(all, cells(t, text)...) {
			require.NotRegexp(t, `^[\s"]*[-=+@]`, cell)
		}
	})
}

func TestReadsCSVWithoutInnerApostrophes(t *testing.T) {
	file := "seq,time,id,room,user,text,file,fingerprint\r\n" +
		`7,1970-01-01T00:00:01.500Z,"id","lobby","ann","'=1;=2","","5e1f"` + "\r\n"
	list, err := export.Read("0.csv", strings.NewReader(file))
	require.NoError(t, err)
	require.Equal(t, []export.Record{{Seq: 7, At: 1500, Fingerprint: "5e1f"}}, list)
}

func FuzzRead(f *testing.F) {
	for _, text := range []string{"", "=1", "a\r\nb\"", "seq,time,id,room,user,text,file,fingerprint\n1,x,,,,,,\n"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, format := range []export.Format{export.JSONLines, export.CSV} {
			if list, err := export.Read(format.Extension, strings.NewReader(text)); err == nil {
				require.NotEmpty(t, list)
			}
			if !utf8.ValidString(text) { // No message has such a text.
				continue
			}
			m := store.Message{Seq: 3, At: 1766754703123, ID: "id", Text: text}
			file, err := format.Encode([]store.Message{m})
			require.NoError(t, err)
			list, err := export.Read(format.Extension, bytes.NewReader(file))
			require.NoError(t, err)
			require.Equal(t, []export.Record{export.RecordOf(m)}, list)
		}
	})
}
