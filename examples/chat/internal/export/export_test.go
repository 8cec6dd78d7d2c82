package export_test

import (
	"bytes"
	"encoding/csv"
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
		"=1+1", "+1", "-1", "@SUM(A1)", "\t=1", "\r=1", "\n=1", " =1", "\u00a0=1", "\u200b=1", "\ufeff=1", "＝1", "'=1",
	} {
		for _, cell := range cells(t, text) {
			require.Equal(t, "'"+text, cell)
		}
	}
	for _, text := range []string{"", "1+1=2", `a",=1,"b`, "two\nlines", "größe 日本語"} {
		for _, cell := range cells(t, text) {
			require.Equal(t, text, cell)
		}
	}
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
