package api_test

import (
	"bytes"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/api"
)

// deadlines records the deadlines that are set on a connection.
type deadlines struct {
	http.ResponseWriter
	read, write time.Time
}

func (d *deadlines) SetReadDeadline(t time.Time) error  { d.read = t; return nil }
func (d *deadlines) SetWriteDeadline(t time.Time) error { d.write = t; return nil }
func (d *deadlines) Write(b []byte) (int, error)        { return len(b), nil }

// TestLargeFilesTakeTheirTime moves 10 MB: the deadline is what 4 KiB a second need, and not five
// minutes.
func TestLargeFilesTakeTheirTime(t *testing.T) {
	for _, up := range []bool{false, true} {
		d := &deadlines{}
		var err error
		if s := api.NewSteady(d, bytes.NewReader(make([]byte, 10<<20))); up {
			_, err = io.Copy(io.Discard, s)
		} else {
			_, err = s.Write(make([]byte, 10<<20))
		}
		require.NoError(t, err)
		require.Greater(t, time.Until(d.read), 40*time.Minute)
		require.Greater(t, time.Until(d.write), 40*time.Minute)
		require.Less(t, time.Until(d.write), time.Hour)
	}
}

// sendfiler notes the write deadline of each call that net/http could serve with sendfile.
type sendfiler struct {
	deadlines
	file  io.Reader
	waits []time.Duration
}

func (s *sendfiler) ReadFrom(r io.Reader) (int64, error) {
	if limited, ok := r.(*io.LimitedReader); ok && limited.R == s.file {
		s.waits = append(s.waits, time.Until(s.write))
	}
	return io.Copy(io.Discard, r)
}

func TestDownloadsCanUseSendfile(t *testing.T) {
	for _, limit := range []int64{10<<20 - 1, 11 << 20} {
		w := &sendfiler{file: bytes.NewReader(make([]byte, 10<<20))}
		n, err := io.Copy(api.NewSteady(w, nil), io.LimitReader(w.file, limit))
		require.NoError(t, err)
		require.Equal(t, min(limit, 10<<20), n)
		require.NotEmpty(t, w.waits)
		require.Less(t, w.waits[0], 15*time.Minute)
		require.Greater(t, w.waits[len(w.waits)-1], 40*time.Minute)
	}
}
