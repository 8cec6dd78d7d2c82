package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/client"
)

func TestErrorsHoldNoCredentials(t *testing.T) {
	for _, url := range []string{
		"ws://127.0.0.1:1/ws?token=Kq7Zr2vW", "ftp://127.0.0.1:1/?t=Kq7Zr2vW", "ann:Kq7Zr2vW@127.0.0.1:1",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		_, err := client.Dial(ctx, client.Config{URLs: []string{url}})
		cancel()
		require.Error(t, err)
		require.NotContains(t, err.Error(), "Kq7Zr2vW")
	}
}
