package server_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
)

func TestRefusalsAreWrittenForPeople(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.FileSettings.MaxFileSize = 1536
	ann := signUp(t, start(t, cfg, server.Options{}).url, "ann")

	var refusal struct{ Message string }
	ann.must(http.StatusRequestEntityTooLarge, "POST", "/api/v4/files?name=a", strings.Repeat("x", 2000), &refusal)
	require.Equal(t, "the file is larger than 1.5 KiB", refusal.Message)
	ann.must(http.StatusForbidden, "PUT", "/api/v4/users/me/password", map[string]string{"current": "x", "new": "long enough"}, &refusal)
	require.Equal(t, "the current password is wrong", refusal.Message)
}
