package filetus_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/filetus"
	"github.com/nines-go/nines/filestore/memstore"
)

func TestOnRequestGuardsEveryRequest(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := memstore.Open()
		c := newClient(t, filetus.Config{
			Store: s,
			OnCreate: func(r *http.Request, u *filetus.Upload) error {
				u.Key, u.Metadata = "file", map[string]string{"owner": r.Header.Get("User")}
				return nil
			},
			OnRequest: func(r *http.Request, u filetus.Upload) error {
				defer clear(u.Metadata)
				switch r.Header.Get("User") {
				case u.Metadata["owner"]:
					return nil
				case "unknown":
					return errDown
				}
				return filetus.Reject(403, "not yours")
			},
		})
		url := c.do("POST", "/files", nil, "Upload-Length", "10", "User", "7").Header().Get("Location")
		for _, offset := range []int{0, 5, 10} {
			for _, method := range []string{"HEAD", "PATCH", "DELETE"} {
				for _, sent := range []string{method, "POST"} {
					w := c.do(sent, url, strings.NewReader("x"), "User", "8", "Upload-Offset", "0", "X-HTTP-Method-Override", method)
					require.Equal(t, 403, w.Code, "%s as %s", method, sent)
					require.Empty(t, w.Header().Get("Upload-Offset"))
				}
			}
			require.Equal(t, 423, c.do("HEAD", url, nil, "User", "unknown").Code)
			require.Equal(t, 503, c.patch(url, offset, "x", "User", "unknown"))
			require.Equal(t, 204, c.patch(url, offset, text[offset:min(offset+5, 10)], "User", "7"))
		}
		requireFile(t, s, text)
	})
}

// validating returns a node whose OnValidate returns what check makes of the content.
func validating(t *testing.T, s *filestore.Store, check func(*io.SectionReader) error) client {
	return newClient(t, filetus.Config{Store: s, OnValidate: func(_ context.Context, _ filetus.Upload, r *io.SectionReader) error {
		return check(r)
	}})
}

func TestOnValidateReadsTheFileBeforeItIsVisible(t *testing.T) {
	simulate(t, func(t *testing.T) {
		joining, _ := openJoining()
		for _, s := range []*filestore.Store{memstore.Open(), joining} {
			for _, file := range []string{"", "a", string(noise(99))} {
				writeFile(t, s, "earlier")
				calls := 0
				c := validating(t, s, func(r *io.SectionReader) error {
					calls++
					b, _ := s.ReadFile(t.Context(), "file")
					assert.Equal(t, "earlier", string(b))
					assert.NoError(t, iotest.TestReader(r, []byte(file)))
					return nil
				})
				require.Equal(t, 204, c.patch(c.create(len(file)), 0, file))
				require.Equal(t, 1, calls)
				requireFile(t, s, file)
			}
		}
	})
}

func TestOnValidateRejectsWithoutTouchingTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, faults := filestoretest.NewFaults(memstore.Open())
		writeFile(t, s, "earlier")
		faults.Before(func(_ context.Context, op, key string) error {
			assert.False(t, key == "file" && op != "get", op)
			return nil
		})
		down := validating(t, s, func(*io.SectionReader) error { return errDown })
		panics := validating(t, s, func(*io.SectionReader) error { panic("bug") })
		rejecting := validating(t, s, func(*io.SectionReader) error { return errRejected })
		url, abandoned := down.create(10), down.create(10)
		require.Equal(t, 503, down.patch(url, 0, text))
		require.Equal(t, 423, panics.head(url))
		require.Equal(t, 9, rejecting.offset(url), "the client is to ask with PATCH")
		require.Equal(t, 422, rejecting.patch(url, 9, "9"))
		require.Equal(t, 422, deciding(t, s, nil).head(url), "a rejection is final")

		require.Equal(t, 503, down.patch(abandoned, 0, text))
		require.ErrorIs(t, down.expire(), errDown)
		require.NoError(t, rejecting.expire())
		require.Equal(t, []string{"file"}, keys(t, s))
		requireFile(t, s, "earlier")
	})
}

func TestVerdictAfterAFailedReadIsIgnored(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, verdict := range []error{nil, errRejected} {
			s, faults := filestoretest.NewFaults(memstore.Open())
			c := validating(t, s, func(r *io.SectionReader) error {
				faults.Cut(1, io.EOF)
				defer faults.Heal()
				_, err := io.ReadAll(r)
				assert.Error(t, err)
				return verdict
			})
			url := c.create(10)
			require.Equal(t, 503, c.patch(url, 0, text))
			require.NotContains(t, keys(t, s), "file")
			require.Equal(t, 10, validating(t, s, func(*io.SectionReader) error { return nil }).offset(url))
			requireFile(t, s, text)
		}
	})
}

func TestCancellationDuringValidationStoresNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := memstore.Open()
		other := deciding(t, s, nil)
		url := other.create(10)
		c := validating(t, s, func(*io.SectionReader) error {
			assert.Equal(t, 204, other.do("DELETE", url, nil).Code)
			return nil
		})
		require.Equal(t, 404, c.patch(url, 0, text))
		require.NotContains(t, keys(t, s), "file")
	})
}

// The node dies when OnComplete has recorded the file, and then the client cancels.
func TestCancellationKeepsAFileThatOnCompleteMayHaveRecorded(t *testing.T) {
	for _, verdict := range []error{nil, errDown, errRejected} {
		synctest.Test(t, func(t *testing.T) {
			s := memstore.Open()
			writeFile(t, s, "earlier")
			dying, faults := filestoretest.NewFaults(s)
			c := newClient(t, filetus.Config{Store: dying, OnComplete: func(context.Context, filetus.Upload) error {
				faults.Fail(errDown)
				return nil
			}})
			url := c.create(10)
			require.Equal(t, 503, c.patch(url, 0, text))
			survivor, want := deciding(t, s, verdict), text
			require.Equal(t, 204, survivor.do("DELETE", url, nil).Code)
			switch {
			case errors.Is(verdict, errDown):
				require.ErrorIs(t, survivor.expire(), errDown)
			case verdict != nil:
				want = "earlier"
			}
			requireFile(t, s, want)
			require.NoError(t, deciding(t, s, nil).expire())
			requireFile(t, s, want)
			require.Equal(t, []string{"file"}, keys(t, s))
		})
	}
}

func TestCancellationJustBeforeOnCompletePreventsTheCall(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := memstore.Open()
		slow, faults := filestoretest.NewFaults(s)
		other := deciding(t, s, nil)
		url := other.create(10)
		faults.Before(func(_ context.Context, op, key string) error {
			if op == "put" && strings.Contains(key, "/call-") {
				assert.Equal(t, 204, other.do("DELETE", url, nil).Code)
			}
			return nil
		})
		c := newClient(t, filetus.Config{Store: slow, OnComplete: func(context.Context, filetus.Upload) error {
			t.Error("OnComplete was called for a file that had been withdrawn")
			return nil
		}})
		require.Equal(t, 404, c.patch(url, 0, text))
		require.NotContains(t, keys(t, s), "file")
	})
}

func TestCancellationDuringOnCompleteThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := memstore.Open()
		var calls atomic.Int64
		c := newClient(t, filetus.Config{Store: s, OnComplete: func(context.Context, filetus.Upload) error {
			calls.Add(1)
			time.Sleep(time.Minute)
			return errDown
		}})
		url, status := c.create(10), make(chan int)
		go func() { status <- c.patch(url, 0, text) }()
		synctest.Wait()
		require.Equal(t, 204, c.do("DELETE", url, nil).Code)
		require.Equal(t, 404, <-status)
		require.EqualValues(t, 1, calls.Load())
		require.NotContains(t, keys(t, s), "file")
		time.Sleep(time.Minute) // tusd keeps the context of a request alive for some seconds.
	})
}

func TestOnValidateMaySeekOften(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, file := memstore.Open(), noise(3<<20)
		c := newDefaultClient(t, filetus.Config{
			Store: s, MaxSize: 1 << 30, PartSize: 1 << 20,
			OnValidate: func(_ context.Context, _ filetus.Upload, r *io.SectionReader) error {
				before, b := s.Stats().Gets, make([]byte, 1000)
				for i := range 300 {
					offset := i * 1_000_003 % (len(file) - len(b))
					_, err := r.ReadAt(b, int64(offset))
					assert.NoError(t, err)
					assert.Equal(t, file[offset:offset+len(b)], b)
				}
				assert.Less(t, s.Stats().Gets-before, int64(10))
				return nil
			},
		})
		require.Equal(t, 204, c.patch(c.create(len(file)), 0, string(file)))
	})
}

func TestUnstorableAttributesAreRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, set := range []filetus.Upload{
			{Metadata: map[string]string{"caption": "my cat "}}, {ContentType: "ä"}, {Filename: "\xff"},
		} {
			c := newClient(t, filetus.Config{Store: memstore.Open(), OnCreate: func(_ *http.Request, u *filetus.Upload) error {
				u.Metadata, u.ContentType, u.Filename = set.Metadata, set.ContentType, set.Filename
				return nil
			}})
			require.Equal(t, 400, c.do("POST", "/files", nil, "Upload-Length", "10").Code, set)
		}
	})
}
