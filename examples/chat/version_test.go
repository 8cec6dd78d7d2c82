package main_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
)

func TestVersion(t *testing.T) {
	for _, word := range []string{"version", "-version", "--version"} {
		code, stdout, stderr := run(t, nil, word)
		require.Zero(t, code, stderr)
		require.Contains(t, stdout, "chat "+server.Version+"\n")
		require.Contains(t, stdout, "module github.com/nines-go/nines ")
	}
}
