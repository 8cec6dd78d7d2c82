//go:build linux

package dirstore_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/filestore/internal/nastest"
)

func bytesWritten(t *testing.T) (n int) {
	b, err := os.ReadFile("/proc/self/io")
	require.NoError(t, err)
	_, err = fmt.Sscanf(string(b), "rchar: %d\nwchar: %d", new(int), &n)
	require.NoError(t, err)
	return n
}

func appendPiece(t *testing.T, s *filestore.Store, i int) string {
	piece := strings.Repeat(string(rune('0'+i)), 64<<10)
	err := filestore.ErrPrecondition
	for errors.Is(err, filestore.ErrPrecondition) {
		_, err = s.Append(t.Context(), "k", strings.NewReader(piece), nil)
	}
	assert.NoError(t, err)
	return piece
}

func TestAppendTakesLinearWork(t *testing.T) {
	dir := nastest.Scratch(t)
	nodes := []*filestore.Store{open(t, dir), open(t, dir)}
	put(t, nodes[0], "k", "", "text/plain")
	var want strings.Builder
	before := bytesWritten(t)
	for i := range 40 {
		want.WriteString(appendPiece(t, nodes[i%2], i))
	}
	require.Less(t, bytesWritten(t)-before, 3*want.Len())
	requireObject(t, nodes[0], "k", want.String(), "text/plain")
	require.NoError(t, nodes[0].Delete(t.Context(), "k"))
	require.Empty(t, glob(t, dir, ".nines/tmp/*"))
}

func TestAppendLeavesEarlierVersionsIntact(t *testing.T) {
	ctx, dir := t.Context(), nastest.Scratch(t)
	s := open(t, dir)
	put(t, s, "k", "", "text/plain")
	opened := appendPiece(t, s, 0)
	r, _, err := s.Get(ctx, "k", nil)
	require.NoError(t, err)
	defer r.Close()
	linked := opened + appendPiece(t, s, 1)
	require.NoError(t, os.Link(dir+"/k", dir+"/backup"))
	all := linked + appendPiece(t, s, 2) + appendPiece(t, s, 3)
	_, err = s.Append(ctx, "k", strings.NewReader("short"), &filestore.AppendOptions{Size: 9})
	require.ErrorIs(t, err, filestore.ErrCorrupt)
	requireObject(t, s, "k", all+appendPiece(t, s, 4), "text/plain")

	b, err := io.ReadAll(r)
	require.NoError(t, err)
	require.True(t, string(b) == opened)
	b, err = os.ReadFile(dir + "/backup")
	require.NoError(t, err)
	require.True(t, string(b) == linked)
}

func TestConcurrentAppendsAreNeverTorn(t *testing.T) {
	s := open(t, nastest.Scratch(t))
	put(t, s, "k", "", "text/plain")
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			for range 10 {
				appendPiece(t, s, i)
				p, err := filestore.Verify(t.Context(), s, nil)
				assert.NoError(t, err)
				assert.EqualValues(t, 1, p.Copied)
			}
		})
	}
	wg.Wait()
}

func TestFullDiskReleasesSpares(t *testing.T) {
	s := open(t, mount(t, "tmpfs", t.TempDir(), 0, "size=1m"))
	text := strings.Repeat("x", 400<<10)
	put(t, s, "k", text, "")
	appendPiece(t, s, 0)
	_, err := s.WriteFile(t.Context(), "other", []byte(text), nil)
	require.ErrorIs(t, err, syscall.ENOSPC)
	put(t, s, "other", text, "")
}

// Between a reader's open and its stat, one Append makes the file a spare and another extends it.
// The second is imitated, up to the point where it has created its record but not yet filled it.
func TestFileThatBecomesASpareWhileItIsOpened(t *testing.T) {
	for _, call := range []string{"Verify", "Append"} {
		t.Run(call, func(t *testing.T) {
			dir := nastest.Scratch(t)
			s, want := open(t, dir), strings.Repeat("x", 64<<10)
			put(t, s, "k", want, "text/plain")
			dirstore.AfterOpen("k", func(f *os.File) {
				want += appendPiece(t, s, 1)
				spares, _ := filepath.Glob(dir + "/.nines/tmp/*.spare")
				if !assert.Len(t, spares, 1) {
					return
				}
				staged := dir + "/.nines/tmp/staged"
				assert.NoError(t, os.Rename(spares[0], staged))
				assert.NoError(t, os.WriteFile(staged, []byte(want+"uncommitted"), 0o600))
				fi, err := f.Stat()
				assert.NoError(t, err)
				assert.NoError(t, os.WriteFile(dir+"/"+dirstore.MetaPath("k", fi), nil, 0o600))
			})
			if call == "Append" {
				piece := appendPiece(t, s, 2)
				want += piece
			} else {
				p, err := filestore.Verify(t.Context(), s, nil)
				require.NoError(t, err)
				require.EqualValues(t, 1, p.Copied)
			}
			requireObject(t, s, "k", want, "text/plain")
		})
	}
}

func TestAppendCountsOnlyItsOwnBytes(t *testing.T) {
	s := open(t, t.TempDir())
	put(t, s, "log", "0123456789", "text/plain")

	for _, opts := range []*filestore.AppendOptions{nil, {At: 13}, {Size: 3}} {
		before := s.Stats().BytesIn
		_, err := s.Append(t.Context(), "log", strings.NewReader("abc"), opts)
		require.NoError(t, err)
		require.EqualValues(t, 3, s.Stats().BytesIn-before, "%+v", opts)
	}
}

func TestObservedAppendReportsOnlyItsOwnBytes(t *testing.T) {
	s := open(t, t.TempDir())
	put(t, s, "log", "0123456789", "text/plain")

	var appended []int64
	observed := filestore.Observe(s, func(op filestore.Operation) {
		if op.Name == "append" {
			appended = append(appended, op.Bytes)
		}
	})
	_, err := observed.Append(t.Context(), "log", strings.NewReader("abc"), nil)
	require.NoError(t, err)
	require.Equal(t, []int64{3}, appended)
}
