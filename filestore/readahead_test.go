package filestore_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/memstore"
)

func TestReadAtReadsAhead(t *testing.T) {
	for size, requests := range map[int]int64{4400 << 10: 7, 12 << 20: 15} {
		content := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{}).Read(content)
		s, faults := filestoretest.NewFaults(memstore.Open())
		_, err := s.WriteFile(t.Context(), "k", content, nil)
		require.NoError(t, err)
		f, err := s.Open(t.Context(), "k")
		require.NoError(t, err)
		same := func(offset, n int) bool {
			b := make([]byte, n)
			_, err := f.ReadAt(b, int64(offset))
			return err == nil && bytes.Equal(b, content[offset:offset+n])
		}
		faults.Cut(1, io.ErrUnexpectedEOF)
		for range 5 { // A broken response is neither the end of the file nor cached.
			_, err = f.ReadAt(make([]byte, 2), 0)
			require.ErrorIs(t, err, io.ErrUnexpectedEOF)
		}
		faults.Heal()
		before := s.Stats().Gets
		for offset := 0; offset+5000 <= size; offset += 5000 {
			require.True(t, same(offset, 5000))
		}
		require.LessOrEqual(t, s.Stats().Gets-before, requests)
		var wg sync.WaitGroup
		for seed := range uint64(4) {
			wg.Go(func() {
				r := rand.New(rand.NewPCG(seed, 0))
				for range 30 {
					if offset := r.IntN(size - 1e5); !same(offset, r.IntN(1e5)) {
						t.Errorf("wrong bytes at %d", offset)
					}
				}
			})
		}
		wg.Wait()
	}
}

func TestFSSortsByName(t *testing.T) {
	s := memstore.Open()
	write(t, s, "docs/a", "docs.html", "docs-old/b")
	require.NoError(t, fstest.TestFS(s.FS(t.Context()), "docs/a", "docs.html", "docs-old/b"))
}
