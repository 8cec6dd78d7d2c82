package filetus_test

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/filetus"
	"github.com/nines-go/nines/filestore/internal/nastest"
	"github.com/nines-go/nines/filestore/memstore"
)

var (
	errDown     = errors.New("the database is down")
	errRejected = filetus.Reject(422, "not allowed")
)

// deciding returns a node whose OnComplete returns verdict.
func deciding(t *testing.T, s *filestore.Store, verdict error) client {
	return newClient(t, filetus.Config{Store: s, OnComplete: func(context.Context, filetus.Upload) error { return verdict }})
}

func writeFile(t *testing.T, s *filestore.Store, content string) {
	t.Helper()
	_, err := s.WriteFile(t.Context(), "file", []byte(content), &filestore.PutOptions{ContentType: "a/b"})
	require.NoError(t, err)
}

func (c client) head(url string) int { return c.do("HEAD", url, nil).Code }

// await repeats HEAD for as long as another node can hold the lease of a small upload.
func (c client) await(url string) {
	for began := time.Now(); c.head(url) == 423 && time.Since(began) < 2*time.Minute; {
		time.Sleep(time.Second)
	}
}

// expire lets all uploads become idle and cleans up.
func (c client) expire() error {
	time.Sleep(25 * time.Hour)
	_, err := c.Cleanup(c.t.Context())
	return err
}

func TestHeadAsksTheClientToWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, faults := filestoretest.NewFaults(memstore.Open())
		url := deciding(t, s, nil).create(10)
		require.Equal(t, 503, deciding(t, s, errDown).patch(url, 0, text))
		require.Equal(t, 423, deciding(t, s, errDown).head(url))
		require.Equal(t, 423, deciding(t, s, filetus.Reject(429, "later")).head(url))
		require.Equal(t, 423, deciding(t, s, errDown).do("POST", url, nil, "X-HTTP-Method-Override", "HEAD").Code)
		panics := newClient(t, filetus.Config{Store: s, OnComplete: func(context.Context, filetus.Upload) error { panic("bug") }})
		require.Equal(t, 423, panics.head(url))

		calls, began := 0, time.Now()
		slow := newClient(t, filetus.Config{Store: s, OnComplete: func(context.Context, filetus.Upload) error {
			calls++
			time.Sleep(time.Minute)
			return nil
		}})
		faults.Fail(errDown)
		require.Equal(t, 423, slow.head(url))
		faults.Before(func(ctx context.Context, _, _ string) error { <-ctx.Done(); return ctx.Err() })
		require.Equal(t, 423, slow.head(url))
		faults.Heal()
		require.Equal(t, 423, slow.head(url))
		require.Equal(t, 423, slow.head(url))
		require.Less(t, time.Since(began), 10*time.Second)
		time.Sleep(time.Minute)
		require.Equal(t, 10, slow.offset(url))
		require.Equal(t, 1, calls)
		time.Sleep(time.Minute) // tusd keeps the context of a request alive for some seconds.
	})
}

func TestCreationWithAWholeFileCanBeResumed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := memstore.Open()
		down, up := deciding(t, s, errDown), deciding(t, s, nil)
		require.Equal(t, 503, down.do("POST", "/files", nil, "Upload-Length", "0").Code)
		require.NoError(t, up.expire())
		require.Empty(t, keys(t, s), "the client has started another upload")

		slow := newClient(t, filetus.Config{Store: s, OnComplete: func(context.Context, filetus.Upload) error {
			time.Sleep(time.Hour)
			return nil
		}})
		for _, c := range []client{down, slow} {
			w := c.do("POST", "/files", strings.NewReader(text), "Upload-Length", "10")
			require.Equal(t, 201, w.Code)
			require.Equal(t, "9", w.Header().Get("Upload-Offset"))
			url := w.Header().Get("Location")
			require.Equal(t, 409, up.patch(url, 9, text[9:]))
			require.Equal(t, 10, up.offset(url))
		}
		require.NoError(t, up.expire())
		requireFile(t, s, text)
	})
}

func TestRejectionRestoresTheEarlierFile(t *testing.T) {
	dir, err := dirstore.Open(t.Context(), dirstore.Config{Dir: nastest.Scratch(t)})
	require.NoError(t, err)
	defer dir.Close()
	joining, _ := openJoining()
	for _, s := range []*filestore.Store{memstore.Open(), dir, joining} {
		checkRejections(t, s)
	}
}

func checkRejections(t *testing.T, s *filestore.Store) {
	rejecting, down := deciding(t, s, errRejected), deciding(t, s, errDown)
	url := rejecting.create(10)
	require.Equal(t, 422, rejecting.patch(url, 0, text))
	require.Equal(t, 422, deciding(t, s, nil).head(url), "a rejection is final")
	require.NotContains(t, keys(t, s), "file")

	for _, earlier := range []string{text, "earlier"} {
		writeFile(t, s, earlier)
		require.Equal(t, 422, rejecting.patch(rejecting.create(10), 0, text))
		requireFile(t, s, earlier)
		o, err := s.Stat(t.Context(), "file")
		require.NoError(t, err)
		require.Equal(t, "a/b", o.ContentType)
	}

	// Two unconfirmed uploads replace each other, and are rejected in either order.
	for _, order := range [][]int{{0, 1}, {1, 0}} {
		urls := []string{down.create(1), down.create(1)}
		require.Equal(t, 503, down.patch(urls[0], 0, "a"))
		require.Equal(t, 503, down.patch(urls[1], 0, "b"))
		for _, i := range order {
			require.Equal(t, 0, rejecting.offset(urls[i]), "the client is to ask with PATCH")
			require.Equal(t, 422, rejecting.patch(urls[i], 0, "x"))
		}
		requireFile(t, s, "earlier")
	}

	cancelled := down.create(10)
	require.Equal(t, 503, down.patch(cancelled, 0, text))
	require.Equal(t, 204, down.do("DELETE", cancelled, nil).Code)
	require.Equal(t, 404, down.head(cancelled))
	requireFile(t, s, "earlier")

	overtaken := down.create(10)
	require.Equal(t, 503, down.patch(overtaken, 0, text))
	require.Equal(t, 204, deciding(t, s, nil).patch(down.create(10), 0, text))
	require.Equal(t, 422, rejecting.patch(overtaken, 10, ""))
	requireFile(t, s, text)
}

func TestNodeDiesAtEveryStepOfARejection(t *testing.T) {
	for step, survived := int64(0), false; !survived; step++ {
		synctest.Test(t, func(t *testing.T) {
			s := memstore.Open()
			writeFile(t, s, "earlier")
			dying, faults := filestoretest.NewFaults(s)
			var calls atomic.Int64
			faults.Before(func(context.Context, string, string) error {
				if calls.Add(1) > step {
					return errDown
				}
				return nil
			})
			survivor := deciding(t, s, errRejected)
			require.Contains(t, []int{422, 503}, deciding(t, dying, errRejected).patch(survivor.create(10), 0, text))
			require.NoError(t, survivor.expire())
			requireFile(t, s, "earlier")
			require.Equal(t, []string{"file"}, keys(t, s), "step %d", step)
			survived = calls.Load() <= step
		})
	}
}

// One node stalls at each of its steps in turn, until another takes over and rejects the upload.
func TestTwoNodesFinishOneUpload(t *testing.T) {
	for _, verdict := range []error{errRejected, nil} {
		for step, overtaken := int64(1), true; overtaken; step++ {
			synctest.Test(t, func(t *testing.T) {
				s, accepted := memstore.Open(), false
				writeFile(t, s, "earlier")
				stalling, faults := filestoretest.NewFaults(s)
				fast := deciding(t, s, errRejected)
				url := fast.create(10)
				var calls atomic.Int64
				faults.Before(func(context.Context, string, string) error {
					if calls.Add(1) == step {
						fast.await(url)
					}
					return nil
				})
				status := newClient(t, filetus.Config{Store: stalling, OnComplete: func(context.Context, filetus.Upload) error {
					accepted = verdict == nil
					return verdict
				}}).patch(url, 0, text)
				if accepted {
					require.Equal(t, 204, status, "step %d", step)
					requireFile(t, s, text)
				} else {
					require.Equal(t, 422, status, "step %d", step)
					requireFile(t, s, "earlier")
				}
				overtaken = calls.Load() >= step
				time.Sleep(time.Minute) // tusd keeps the context of a request alive for some seconds.
			})
		}
	}
}

func TestCleanupFinishesOrReportsUnconfirmedUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, saved := memstore.Open(), 0
		down := deciding(t, s, errDown)
		up := newClient(t, filetus.Config{Store: s, OnComplete: func(context.Context, filetus.Upload) error {
			saved++
			return nil
		}})
		require.Equal(t, 503, down.patch(down.create(10), 0, text))
		for range 2 {
			err := down.expire()
			require.ErrorIs(t, err, errDown)
			require.ErrorContains(t, err, `"file"`)
		}
		require.NoError(t, up.expire())
		require.Equal(t, 1, saved)
		require.Equal(t, []string{"file"}, keys(t, s))

		require.Equal(t, 503, down.patch(down.create(10), 0, text))
		writeFile(t, s, "newer")
		require.NoError(t, up.expire())
		require.Equal(t, 1, saved)
		requireFile(t, s, "newer")
		require.Equal(t, []string{"file"}, keys(t, s))
	})
}

// An older release stores the file without a claim, and saves only the fields that it knows.
func TestFileOfAnOlderReleaseIsConfirmedOrWithdrawn(t *testing.T) {
	for verdict, want := range map[error][]string{nil: {"file"}, errors.Join(errRejected): nil} {
		synctest.Test(t, func(t *testing.T) {
			ctx, s := t.Context(), memstore.Open()
			down := deciding(t, s, errDown)
			url := down.create(10)
			require.Equal(t, 503, down.patch(url, 0, text))
			key := "tus/" + path.Base(url) + ".upload/state"
			b, err := s.ReadFile(ctx, key)
			require.NoError(t, err)
			var state map[string]json.RawMessage
			require.NoError(t, json.Unmarshal(b, &state))
			known := strings.Fields("id key size phase offset parts last_part hash_state updated")
			maps.DeleteFunc(state, func(name string, _ json.RawMessage) bool { return !slices.Contains(known, name) })
			b, err = json.Marshal(state)
			require.NoError(t, err)
			_, err = s.WriteFile(ctx, key, b, nil)
			require.NoError(t, err)
			for _, key := range keys(t, s) {
				if strings.HasSuffix(key, ".claim") {
					require.NoError(t, s.Delete(ctx, key))
				}
			}
			require.NoError(t, deciding(t, s, verdict).expire())
			require.Equal(t, want, keys(t, s))
		})
	}
}

// unconditional imitates a storage without conditional writes.
type unconditional struct{ filestore.Driver }

func (unconditional) Capabilities() filestore.Capabilities {
	return filestore.Capabilities{Headers: true}
}

// A node stalls at each step before OnComplete, while the key is written without its lock, as by the
// application or an older release.
func TestRejectionKeepsAFileThatWasWrittenMeanwhile(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, c := range []struct{ earlier, conditions bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
			for _, accepted := range []string{text, "9876543210"} {
				for step, overtaken := int64(1), true; overtaken; step++ {
					s := memstore.Open()
					if !c.conditions {
						s = filestore.Wrap(s, func(d filestore.Driver) filestore.Driver { return unconditional{d} })
					}
					if c.earlier {
						writeFile(t, s, "earlier")
					}
					stalling, faults := filestoretest.NewFaults(s)
					other := deciding(t, s, nil)
					var calls atomic.Int64
					var judged atomic.Bool
					overtaken = false
					faults.Before(func(context.Context, string, string) error {
						if !judged.Load() && calls.Add(1) == step {
							overtaken = true
							writeFile(t, s, accepted)
						}
						return nil
					})
					slow := newClient(t, filetus.Config{Store: stalling, OnComplete: func(context.Context, filetus.Upload) error {
						judged.Store(true)
						return errRejected
					}})
					require.Equal(t, 422, slow.patch(other.create(10), 0, text))
					if overtaken {
						got, err := s.ReadFile(t.Context(), "file")
						assert.Equal(t, accepted, string(got), "step %d, %+v: %v", step, c, err)
					}
				}
			}
		}
	})
}

func TestRejectionRestoresTheFileThatTheLastAttemptReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := memstore.Open()
		writeFile(t, s, "earlier")
		failing, faults := filestoretest.NewFaults(s)
		faults.Before(func(_ context.Context, op, key string) error {
			if strings.EqualFold(op, "put") && key == "file" {
				return errDown
			}
			return nil
		})
		rejecting := deciding(t, s, errRejected)
		url := rejecting.create(10)
		require.Equal(t, 503, deciding(t, failing, errRejected).patch(url, 0, text))
		writeFile(t, s, "newer")
		require.Equal(t, 422, rejecting.patch(url, 10, ""))
		requireFile(t, s, "newer")
		time.Sleep(time.Minute) // tusd keeps the context of a request alive for some seconds.
	})
}
