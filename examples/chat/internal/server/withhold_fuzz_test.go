package server

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzWithhold(f *testing.F) {
	f.Add(`{"databases":[{"Master":"db:5432"}],"verdict":{"text":"a: db:5432"}}`)
	f.Add("data: {\"n\":12345678901234567890}\n\n")
	f.Add(`{"verdict":[]`)
	f.Fuzz(func(t *testing.T, text string) {
		write := func(text string) (string, error) {
			response := httptest.NewRecorder()
			_, err := withholdingWriter{response}.Write([]byte(text))
			return response.Body.String(), err
		}
		if sent, err := write(text); err != nil {
			require.Empty(t, sent)
		} else {
			require.True(t, json.Valid([]byte(strings.TrimPrefix(sent, "data: "))), sent)
		}

		status, err := json.Marshal(map[string]any{
			"cards":   []any{map[string]any{"error": "dial " + text}},
			"verdict": map[string]any{"text": "files: dial " + text},
		})
		require.NoError(t, err)
		sent, err := write(string(status))
		require.NoError(t, err)
		require.NotContains(t, sent, "dial")
	})
}
