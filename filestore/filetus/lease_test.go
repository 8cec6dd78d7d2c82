package filetus_test

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/filetus"
	"github.com/nines-go/nines/filestore/memstore"
)

// The client keeps asking the other nodes. If the first dies, one of them takes over.
func TestSlowFinishRunsOnOneNodeAtATime(t *testing.T) {
	for dies, want := range map[bool]int64{false: 1, true: 2} {
		simulate(t, func(t *testing.T) {
			s := filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return unconditional{d} })
			var scans atomic.Int64
			scan := func(*io.SectionReader) error {
				scans.Add(1)
				time.Sleep(40 * time.Second)
				return nil
			}
			dying, faults := filestoretest.NewFaults(s)
			first, others := validating(t, dying, scan), []client{validating(t, s, scan), validating(t, s, scan)}
			url := first.create(10)
			var wg sync.WaitGroup
			defer wg.Wait()
			wg.Go(func() { first.patch(url, 0, text) })
			synctest.Wait()
			for i := 0; others[i%2].head(url) == 423; i++ {
				require.Less(t, i, 50)
				if dies && i == 10 {
					faults.Fail(errDown)
				}
			}
			require.Equal(t, want, scans.Load())
			requireFile(t, s, text)
			time.Sleep(time.Minute)
			require.Len(t, keys(t, s), 2, "the file and the upload's state")
		})
	}
}

func TestHookThatHangsOnOneNodeDoesNotBlockTheUpload(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, end := memstore.Open(), make(chan struct{})
		defer close(end)
		hung := validating(t, s, func(*io.SectionReader) error { <-end; return nil })
		url, other := hung.create(10), deciding(t, s, nil)
		go hung.patch(url, 0, text)
		synctest.Wait()
		other.await(url)
		require.Equal(t, 10, other.offset(url))
	})
}

// hooked returns a node with both hooks, which counts their calls. The key is the default one if key
// is "".
func hooked(t *testing.T, s *filestore.Store, key string, validations *int, complete func() error) client {
	return newClient(t, filetus.Config{
		Store: s,
		OnCreate: func(_ *http.Request, u *filetus.Upload) error {
			u.Key = cmp.Or(key, u.Key)
			return nil
		},
		OnValidate: func(context.Context, filetus.Upload, *io.SectionReader) error { *validations++; return nil },
		OnComplete: func(context.Context, filetus.Upload) error { return complete() },
	})
}

func TestSmallUploadWritesItsStateRarely(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for key, want := range map[string]int{"": 3, "file": 4} {
			s, faults := filestoretest.NewFaults(memstore.Open())
			writes := 0
			faults.Before(func(_ context.Context, op, key string) error {
				if op == "put" && path.Base(key) == "state" {
					writes++
				}
				return nil
			})
			c := hooked(t, s, key, new(int), func() error { return nil })
			require.Equal(t, 204, c.patch(c.create(4), 0, text[:4]))
			require.Equal(t, want, writes, "key %q", key)
		}
	})
}

// OnComplete moves the file away. Then it fails, or its node dies.
func TestFileIsValidatedAndStoredOnce(t *testing.T) {
	for _, dies := range []bool{false, true} {
		simulate(t, func(t *testing.T) {
			s, validations := memstore.Open(), 0
			dying, faults := filestoretest.NewFaults(s)
			first := hooked(t, dying, "file", &validations, func() error {
				if assert.NoError(t, s.Move(t.Context(), "file", "moved")); dies {
					faults.Fail(errDown)
				}
				return errDown
			})
			url, other := first.create(10), hooked(t, s, "file", &validations, func() error { return nil })
			require.Equal(t, 503, first.patch(url, 0, text))
			require.Equal(t, 204, other.patch(url, 10, ""))
			require.Equal(t, 1, validations)
			require.NotContains(t, keys(t, s), "file")
		})
	}
}

// With the default key, the node dies at each step, and the next one rejects the file.
func TestRejectionAfterACrashEmptiesTheDefaultKey(t *testing.T) {
	for step, survived := int64(0), false; !survived; step++ {
		simulate(t, func(t *testing.T) {
			s, reject := memstore.Open(), func() error { return errRejected }
			dying, faults := filestoretest.NewFaults(s)
			var calls atomic.Int64
			faults.Before(func(context.Context, string, string) error {
				if calls.Add(1) > step {
					return errDown
				}
				return nil
			})
			survivor := hooked(t, s, "", new(int), reject)
			url := survivor.create(10)
			hooked(t, dying, "", new(int), reject).patch(url, 0, text)
			survivor.patch(url, 10, "")
			require.NotContains(t, strings.Join(keys(t, s), " "), "uploads/", "step %d", step)
			survived = calls.Load() <= step
		})
	}
}
