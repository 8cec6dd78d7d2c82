package filetus_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/filetus"
	"github.com/nines-go/nines/filestore/memstore"
)

// joining imitates a storage that joins parts, with a minimum of 6 bytes instead of 5 MiB.
type joining struct {
	filestore.Driver
	joins, partBytes atomic.Int64 // calls of JoinParts, and bytes of parts that were downloaded
	refuses          bool
	unconditional    bool   // JoinParts cannot apply conditions
	during           func() // if set, it runs once, before a join is committed
}

func openJoining() (*filestore.Store, *joining) {
	j := &joining{}
	return filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { j.Driver = d; return j }), j
}

func (j *joining) PartLimits() filestore.PartLimits {
	return filestore.PartLimits{MinPart: 6, MaxPart: 1000, MaxParts: 200}
}

func (j *joining) EraseParts(context.Context, string) error { return nil }

func (j *joining) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	r, o, err := j.Driver.Get(ctx, key, opts)
	if strings.Contains(key, "/parts/") {
		j.partBytes.Add(o.Size)
	}
	return r, o, err
}

func (j *joining) JoinParts(ctx context.Context, key string, parts []filestore.Object, opts *filestore.PutOptions, beforeCommit func() error) (filestore.Object, error) {
	if j.refuses || j.unconditional && (opts.IfAbsent || opts.IfMatch != "") {
		return filestore.Object{}, errors.ErrUnsupported
	}
	var readers []io.Reader
	for _, p := range parts {
		r, _, err := j.Driver.Get(ctx, p.Key, &filestore.GetOptions{})
		if err != nil {
			return filestore.Object{}, err
		}
		defer r.Close()
		readers = append(readers, r)
	}
	if during := j.during; during != nil {
		j.during = nil
		during()
	}
	if err := beforeCommit(); err != nil {
		return filestore.Object{}, err
	}
	j.joins.Add(1)
	unchecked := *opts
	unchecked.SHA256 = nil
	return j.Put(ctx, key, io.MultiReader(readers...), &unchecked)
}

func noise(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

// Requests have random lengths, may not announce them, and may break.
func TestAnyChunksAreJoinedInTheStorage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for seed := range uint64(filestoretest.Chaos(40, 300)) {
			random := rand.New(rand.NewPCG(seed, 0))
			s, j := openJoining()
			c := newDefaultClient(t, filetus.Config{Store: s, MaxSize: 1000, PartSize: 1 + random.Int64N(6)})
			file := string(noise(7 + random.IntN(60)))
			deferred, length := random.IntN(3) == 0, len(file)
			if deferred {
				length = -1
			}
			url := c.create(length)
			for offset := 0; offset < len(file); offset = c.offset(url) {
				chunk := file[offset:min(offset+1+random.IntN(15), len(file))]
				var body io.Reader = strings.NewReader(chunk)
				switch random.IntN(3) {
				case 0:
					body = io.MultiReader(body)
				case 1:
					body = brokenBody{io.MultiReader(body, iotest.ErrReader(io.ErrUnexpectedEOF)), len(file) - offset}
				}
				c.do("PATCH", url, body, "Upload-Offset", strconv.Itoa(offset))
			}
			if deferred {
				j.partBytes.Store(0)
				require.Equal(t, 204, c.patch(url, len(file), "", "Upload-Length", strconv.Itoa(len(file))))
				require.LessOrEqual(t, j.partBytes.Load(), int64(6), "seed %d", seed)
			}
			requireFile(t, s, file)
			require.EqualValues(t, 1, j.joins.Load(), "seed %d", seed)
			require.LessOrEqual(t, j.partBytes.Load(), int64(2*len(file)), "seed %d", seed)
			require.Len(t, keys(t, s), 2, "the file and the upload's state")
		}
	})
}

func TestOneRequestDownloadsNothingDespiteASmallPartSize(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, size := range []int{100, 1000} {
			s, j := openJoining()
			c, file := newClient(t, filetus.Config{Store: s}), string(noise(size))
			require.Equal(t, 204, c.patch(c.create(size), 0, file))
			requireFile(t, s, file)
			require.Zero(t, j.partBytes.Load())
		}
	})
}

// brokenBody is a request body that announces more than it has.
type brokenBody struct {
	io.Reader
	announced int
}

func TestNodeDiesAtEveryStepOfAJoinInTheStorage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const file = text + text
		for step, survived := int64(0), false; !survived; step++ {
			s, j := openJoining()
			dying, faults := filestoretest.NewFaults(s)
			var calls atomic.Int64
			faults.Before(func(context.Context, string, string) error {
				if calls.Add(1) > step {
					return errDown
				}
				return nil
			})
			survivor := deciding(t, s, nil)
			url := survivor.create(len(file))
			require.Contains(t, []int{204, 503}, deciding(t, dying, nil).patch(url, 0, file))
			survivor.await(url)
			if n := survivor.offset(url); n < len(file) {
				require.Equal(t, 204, survivor.patch(url, n, file[n:]))
			}
			requireFile(t, s, file)
			require.Positive(t, j.joins.Load(), "step %d", step)
			survived = calls.Load() <= step
		}
	})
}

func TestChangedPartIsNotJoinedInTheStorage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, size := range []int64{6, 2} { // a whole part, and the tail
			for _, damaged := range []bool{true, false} {
				s, _ := openJoining()
				c := newClient(t, filetus.Config{Store: s})
				url := c.create(10)
				require.Equal(t, 204, c.patch(url, 0, text[:8]))
				for _, key := range keys(t, s) {
					b, err := s.ReadFile(t.Context(), key)
					require.NoError(t, err)
					o, err := s.Stat(t.Context(), key)
					require.NoError(t, err)
					if o.Size == size {
						if damaged {
							b[0]++
						}
						_, err = s.WriteFile(t.Context(), key, b, o.Attributes())
						require.NoError(t, err)
					}
				}
				if status := c.patch(url, 8, text[8:]); damaged {
					require.Equal(t, 410, status)
					require.NotContains(t, keys(t, s), "file")
				} else { // A migration to another store changes only the versions.
					require.Equal(t, 204, status)
					requireFile(t, s, text)
				}
			}
		}
	})
}

func TestPartsAreStreamedIfTheStorageRefusesThem(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, j := openJoining()
		j.refuses = true
		c := deciding(t, s, nil)
		require.Equal(t, 204, c.patch(c.create(10), 0, text))
		requireFile(t, s, text)
	})
}

func TestRejectionKeepsAFileWrittenDuringAJoinInTheStorage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, unconditional := range []bool{false, true} {
			for _, replaces := range []bool{false, true} {
				s, j := openJoining()
				if replaces {
					writeFile(t, s, "earlier")
				}
				j.unconditional, j.during = unconditional, func() { writeFile(t, s, "meanwhile") }
				c := deciding(t, s, errRejected)
				require.Equal(t, 422, c.patch(c.create(10), 0, text))
				requireFile(t, s, "meanwhile")
			}
		}
	})
}

func TestPartsGrowWithTheFile(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, j := openJoining()
		c := newDefaultClient(t, filetus.Config{Store: s, MaxSize: 2000, PartSize: 6})
		file := string(noise(1201)) // one byte more than 200 of the smallest parts
		require.Equal(t, 204, c.patch(c.create(len(file)), 0, file))
		requireFile(t, s, file)
		require.EqualValues(t, 1, j.joins.Load())
	})
}

func TestTailThatAnotherNodeHasRemovedIsNoDamage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, _ := openJoining()
		slow, faults := filestoretest.NewFaults(s)
		fast := deciding(t, s, nil)
		url := fast.create(10)
		require.Equal(t, 204, fast.patch(url, 0, text[:8]))
		faults.Before(func(_ context.Context, _, key string) error {
			if strings.Contains(key, "/parts/") {
				fast.patch(url, 8, text[8:])
			}
			return nil
		})
		require.Equal(t, 409, deciding(t, slow, nil).patch(url, 8, text[8:]))
		requireFile(t, s, text)
	})
}

func TestTinyChunksAreStreamed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, j := openJoining()
		c, file := newDefaultClient(t, filetus.Config{Store: s, MaxSize: 2000}), string(noise(1001))
		url := c.create(len(file))
		for i := range len(file) {
			require.Equal(t, 204, c.patch(url, i, file[i:i+1]))
		}
		requireFile(t, s, file)
		require.Zero(t, j.joins.Load())
	})
}

// limited imitates a storage whose objects have at most 10 bytes.
type limited struct{ filestore.Driver }

func (limited) Capabilities() filestore.Capabilities { return filestore.Capabilities{MaxObject: 10} }

func TestLoweredMaxSizeIsLogged(t *testing.T) {
	var log bytes.Buffer
	c := newDefaultClient(t, filetus.Config{
		Store:   filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return limited{d} }),
		MaxSize: 11, Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	require.Equal(t, 413, c.do("POST", "/files", nil, "Upload-Length", "11").Code)
	require.Contains(t, log.String(), "limit=10")
}

func requireChecksum(t *testing.T, s *filestore.Store, file []byte) {
	t.Helper()
	b, err := s.ReadFile(t.Context(), "file")
	require.NoError(t, err)
	require.True(t, bytes.Equal(file, b), "the content differs")
	o, err := s.Stat(t.Context(), "file")
	require.NoError(t, err)
	require.Equal(t, new(sha256.Sum256(file))[:], o.SHA256)
}
