package filestore_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/memstore"
)

// unconditional is a driver that has neither IfMatch nor an Append of its own.
type unconditional struct{ filestore.Driver }

func (d unconditional) Capabilities() filestore.Capabilities {
	c := d.Driver.Capabilities()
	c.IfMatch = false
	return c
}

func TestStoreThatCannotDetectAConcurrentAppendRefuses(t *testing.T) {
	s := filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return unconditional{d} })
	_, err := s.WriteFile(t.Context(), "k", nil, nil)
	require.NoError(t, err)

	for _, opts := range []*filestore.AppendOptions{nil, {CheckAt: true}} {
		_, err = s.Append(t.Context(), "k", strings.NewReader("more"), opts)
		require.ErrorIs(t, err, errors.ErrUnsupported)
	}
	b, err := s.ReadFile(t.Context(), "k")
	require.NoError(t, err)
	require.Empty(t, b)
}
