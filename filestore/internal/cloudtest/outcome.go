package cloudtest

import (
	"errors"
	"io/fs"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/attempt"
	"github.com/nines-go/nines/filestore/internal/outcome"
)

// LoseOnce loses the first response that match selects, after calling meanwhile.
func (p *Proxy) LoseOnce(t *testing.T, match func(*http.Response) bool, meanwhile func()) {
	var lost atomic.Bool
	p.OnResponse(t, func(r *http.Response) error {
		if !match(r) || lost.Swap(true) {
			return nil
		}
		meanwhile()
		return errors.New("lost")
	})
}

// Deletes reports whether a response is that to a deletion.
func Deletes(r *http.Response) bool { return r.Request.Method == http.MethodDelete }

func testOvertakenWrite(t *testing.T, e Suite) {
	s, ctx := e.Open(t), t.Context()
	replace := func() {
		_, err := s.WriteFile(ctx, "k", []byte("other"), nil)
		assert.NoError(t, err)
	}

	for _, size := range e.LostSizes {
		e.LoseOnce(t, e.Commits, replace)
		_, putErr := s.WriteFile(ctx, "k", random(size), &filestore.PutOptions{IfAbsent: true})
		e.LoseOnce(t, e.Commits, replace)
		_, appendErr := s.Append(ctx, "k", strings.NewReader("line"), nil)

		for _, err := range []error{putErr, appendErr} {
			require.ErrorIs(t, err, outcome.ErrUnknown)
			require.False(t, attempt.IsRefusal(err), "%v", err)
		}
		require.NoError(t, s.Delete(ctx, "k"))
	}
}

// testThrottledRefusal checks that throttling does not make a refusal an unknown outcome. The proxy
// imitates the throttling of the first attempt, and of all lookups.
func testThrottledRefusal(t *testing.T, e Suite) {
	s := e.Open(t)
	_, err := s.WriteFile(t.Context(), "k", nil, nil)
	require.NoError(t, err)

	var throttled atomic.Bool
	e.OnResponse(t, func(r *http.Response) error {
		looksUp := r.Request.Method == http.MethodGet || r.Request.Method == http.MethodHead
		if looksUp || !throttled.Swap(true) {
			r.Body.Close()
			r.Body = http.NoBody
			r.Header = http.Header{}
			e.Throttle(r)
		}
		return nil
	})

	_, err = s.WriteFile(t.Context(), "k", []byte("mine"), &filestore.PutOptions{IfAbsent: true})
	require.ErrorIs(t, err, fs.ErrExist)
}

func testLostDeletion(t *testing.T, e Suite) {
	s, ctx := e.Open(t), t.Context()
	_, err := s.WriteFile(ctx, "k", nil, nil)
	require.NoError(t, err)

	e.LoseOnce(t, Deletes, func() {})
	require.NoError(t, s.Delete(ctx, "k"))
	require.ErrorIs(t, s.Delete(ctx, "k"), fs.ErrNotExist)
}
