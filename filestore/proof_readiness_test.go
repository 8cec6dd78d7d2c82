package filestore_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/internal/fakecluster"
	"github.com/nines-go/nines/filestore/memstore"
)

func TestNodesThatStartDuringAStorageFaultAreReady(t *testing.T) {
	for _, ops := range [][]string{{"put"}, nil} {
		synctest.Test(t, func(t *testing.T) {
			n := new(fakecluster.Net)
			s, faults := filestoretest.NewFaults(memstore.Open())
			proofs := []*filestore.Proof{startAsInUse(t, n.Join("a"), s, 0)}
			synctest.Wait()
			faults.Fail(filestore.ErrBusy, ops...)
			stayReady := func() {
				for range 400 {
					time.Sleep(100 * time.Millisecond)
					require.False(t, slices.ContainsFunc(proofs, isUnready))
				}
			}
			for _, id := range []string{"b", "c"} {
				p := startAsInUse(t, n.Join(id), s, 0)
				stayReady()
				require.ErrorIs(t, p.Check(t.Context()), filestore.ErrBusy)
				require.True(t, p.Stats().StorageFailing)
				proofs = append(proofs, p)
			}
			faults.Heal()
			stayReady()
			for _, p := range proofs {
				require.NoError(t, p.Check(t.Context()))
			}
		})
	}
}

type readOnly struct{ filestore.Driver }

func (readOnly) Capabilities() filestore.Capabilities { return filestore.Capabilities{ReadOnly: true} }

func TestWrongStoreIsFoundWithoutWriting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, shared := new(fakecluster.Net), memstore.Open()
		first := startAsInUse(t, n.Join("a"), shared, 0)
		synctest.Wait()
		wrap := func(d filestore.Driver) filestore.Driver { return readOnly{d} }
		reader := startAsInUse(t, n.Join("b"), filestore.Wrap(shared, wrap), 0)
		time.Sleep(5 * time.Second)
		require.NoError(t, reader.Check(t.Context()))
		other, faults := filestoretest.NewFaults(memstore.Open())
		stray := startAsInUse(t, n.Join("c"), filestore.Wrap(other, wrap), 0)
		synctest.Wait()
		faults.Fail(filestore.ErrBusy) // A later fault does not make it the right store.
		time.Sleep(time.Minute)
		require.True(t, isUnready(stray))
		require.False(t, isUnready(first) || isUnready(reader))
	})
}
