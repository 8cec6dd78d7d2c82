package filestore_test

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/internal/fakecluster"
	"github.com/nines-go/nines/filestore/memstore"
)

func writeKey(t *testing.T, s *filestore.Store) error {
	_, err := s.WriteFile(t.Context(), "k", []byte("text"), nil)
	return err
}

// requireRefusal checks that each kind of call returns ErrNotShared.
func requireRefusal(t *testing.T, s *filestore.Store) {
	t.Helper()
	ctx := t.Context()
	errs := map[string]error{"put": writeKey(t, s)}
	_, errs["get"] = s.ReadFile(ctx, "k")
	_, errs["exists"] = s.Exists(ctx, "k")
	_, errs["append"] = s.Append(ctx, "k", strings.NewReader("more"), nil)
	_, errs["copy"] = s.Copy(ctx, "k", "copy")
	_, errs["sign"] = s.SignedURL(ctx, "k", &filestore.SignOptions{Method: "PUT"})
	_, errs["remove"] = s.RemovePrefix(ctx, "folder/")
	errs["move"] = s.Move(ctx, "k", "moved")
	errs["delete"] = s.Delete(ctx, "k")
	errs["list"] = nil
	for _, err := range s.List(ctx, "", "") {
		errs["list"] = err
	}

	for call, err := range errs {
		require.ErrorIs(t, err, filestore.ErrNotShared, call)
		require.NotErrorIs(t, err, fs.ErrNotExist, call)
	}
}

// storeWithID returns an empty store that has the ID of s, as a copy does.
func storeWithID(t *testing.T, s *filestore.Store) *filestore.Store {
	const key = filestore.Reserved + "store-id"
	var id filestore.Driver
	filestore.Wrap(s, func(d filestore.Driver) filestore.Driver { id = d; return d })
	r, _, err := id.Get(t.Context(), key, nil)
	require.NoError(t, err)
	defer r.Close()

	return filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver {
		_, err := d.Put(t.Context(), key, r, nil)
		require.NoError(t, err)
		return d
	})
}

func TestWrongStoreRefusesCalls(t *testing.T) {
	for name, openWrong := range map[string]func(*testing.T, *filestore.Store) *filestore.Store{
		"empty": func(*testing.T, *filestore.Store) *filestore.Store { return memstore.Open() },
		"copy":  storeWithID,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := new(fakecluster.Net)
				shared := memstore.Open()
				startAsInUse(t, n.Join("a"), shared, 0)
				synctest.Wait()

				wrong := openWrong(t, shared)
				view, err := wrong.Sub("folder")
				require.NoError(t, err)
				wrapped, _ := filestoretest.NewFaults(view)
				proof := startAsInUse(t, n.Join("b"), wrong, 0)
				synctest.Wait()
				for _, s := range []*filestore.Store{wrong, view, wrapped} {
					requireRefusal(t, s)
				}
				require.NoError(t, writeKey(t, shared))

				// A node with the right store can join beside the wrong one.
				joining := filestore.Wrap(shared, func(d filestore.Driver) filestore.Driver { return d })
				third := startAsInUse(t, n.Join("c"), joining, 0)
				time.Sleep(10 * time.Second)
				require.NoError(t, writeKey(t, joining))
				require.False(t, isUnready(third))
				require.True(t, third.Stats().Established)
				requireRefusal(t, wrong)

				// Outside the cluster, the store can be used, as for a migration.
				require.NoError(t, proof.Shutdown(t.Context()))
				require.NoError(t, writeKey(t, wrong))
			})
		})
	}
}

func TestUploadThatOutlastsTheVerdictIsNotAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(fakecluster.Net)
		startAsInUse(t, n.Join("a"), memstore.Open(), 0)
		synctest.Wait()

		wrong, faults := filestoretest.NewFaults(memstore.Open())
		faults.Before(func(_ context.Context, _, key string) error {
			if key == "k" {
				time.Sleep(time.Second)
			}
			return nil
		})
		result := make(chan error)
		go func() { result <- writeKey(t, wrong) }()
		synctest.Wait()

		startAsInUse(t, n.Join("b"), wrong, 0)
		require.ErrorIs(t, <-result, filestore.ErrNotShared)
	})
}

func TestCallsResumeOnceTheStoreIsRight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(fakecluster.Net)
		shared := memstore.Open()
		startAsInUse(t, n.Join("a"), shared, 0)
		synctest.Wait()

		s, faults := filestoretest.NewFaults(shared)
		faults.Fail(fs.ErrNotExist, "get") // This imitates an empty mount point.
		startAsInUse(t, n.Join("b"), s, 0)
		synctest.Wait()
		require.ErrorIs(t, writeKey(t, s), filestore.ErrNotShared)

		faults.Heal()
		time.Sleep(10 * time.Second)
		require.NoError(t, writeKey(t, s))
	})
}

func TestEmptyStoreStaysWrongAfterItsPeersHaveLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(fakecluster.Net)
		shared := memstore.Open()
		first := startAsInUse(t, n.Join("a"), shared, 0)
		synctest.Wait()
		empty := memstore.Open()
		wrong := startAsInUse(t, n.Join("b"), empty, 0)
		synctest.Wait()

		require.NoError(t, first.Shutdown(t.Context()))
		n.Leave("a")
		time.Sleep(time.Minute)
		requireRefusal(t, empty)
		require.ErrorContains(t, wrong.Check(t.Context()), "restart this node to begin with an empty one")

		restarted := startAsInUse(t, n.Join("c"), shared, 0)
		time.Sleep(time.Minute)
		require.False(t, isUnready(restarted))
		require.NoError(t, writeKey(t, shared))
		requireRefusal(t, empty)
	})
}

// The node that started first had the wrong store, and the right one has never been used.
func TestEmptyStoreIsRightOnceAnotherNodeBeginsWithIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(fakecluster.Net)
		first := startAsInUse(t, n.Join("a"), memstore.Open(), 0)
		synctest.Wait()
		shared := memstore.Open()
		waiting, _ := filestoretest.NewFaults(shared)
		proof := startAsInUse(t, n.Join("b"), waiting, 0)
		synctest.Wait()
		require.NoError(t, first.Shutdown(t.Context()))
		n.Leave("a")

		corrected, _ := filestoretest.NewFaults(shared)
		startAsInUse(t, n.Join("c"), corrected, 0)
		time.Sleep(10 * time.Second)
		require.NoError(t, proof.Check(t.Context()))
		require.NoError(t, writeKey(t, waiting))
		require.NoError(t, writeKey(t, corrected))
	})
}

// slowResponses is a driver whose reads take a second to return what they have found.
type slowResponses struct{ filestore.Driver }

func (d slowResponses) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	defer time.Sleep(time.Second)
	return d.Driver.Get(ctx, key, opts)
}

func TestIDThatAPeerCreatesDuringTheReadIsNotTakenForAnotherStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(fakecluster.Net)
		shared := memstore.Open()
		a, b := n.Join("a"), n.Join("b")
		slow := filestore.Wrap(shared, func(d filestore.Driver) filestore.Driver { return slowResponses{d} })
		late := startAsInUse(t, b, slow, 0)
		synctest.Wait()
		fast, _ := filestoretest.NewFaults(shared)
		startAsInUse(t, a, fast, 0)

		for range 100 {
			time.Sleep(100 * time.Millisecond)
			require.NoError(t, writeKey(t, slow))
		}
		require.True(t, late.Stats().Established)
	})
}

func TestOutageIsNotTakenForTheWrongStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(fakecluster.Net)
		shared := memstore.Open()
		healthy, _ := filestoretest.NewFaults(shared)
		failing, faults := filestoretest.NewFaults(shared)
		startAsInUse(t, n.Join("a"), healthy, time.Second)
		n.Join("silent") // It responds to no probe.
		startAsInUse(t, n.Join("b"), failing, time.Second)
		require.NoError(t, writeKey(t, failing), "the node is still joining")
		time.Sleep(10 * time.Second)

		outage := errors.New("unreachable")
		faults.Fail(outage, "get", "put", "delete")
		for range 60 {
			time.Sleep(time.Second)
			require.NoError(t, writeKey(t, healthy))
			require.ErrorIs(t, writeKey(t, failing), outage)
		}

		faults.Heal()
		require.NoError(t, writeKey(t, failing))
	})
}
