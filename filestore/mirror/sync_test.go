package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/internal/nastest"
	"github.com/nines-go/nines/filestore/memstore"
	"github.com/nines-go/nines/filestore/mirror"
)

// Without a Cluster, a node finds an installation after Interval. It never exposes a bundle that it
// can unpack only in part.
func TestPollingFindsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memstore.Open()
		m, _ := start(t, mirror.Config{Store: store, Dir: nastest.Scratch(t), Interval: time.Second})
		small, _ := start(t, mirror.Config{Store: store, Dir: nastest.Scratch(t), Interval: time.Second, MaxFiles: 10})
		synctest.Wait()
		install(t, newMirror(t, mirror.Config{Store: store, Dir: nastest.Scratch(t)}), "x", 1)
		for range 3 {
			time.Sleep(time.Second)
			synctest.Wait()
			require.True(t, has(m, "x", "1", false))
			require.Empty(t, small.List())
		}
	})
}

// A bundle that cannot be installed is fetched less and less often, but at least once per Interval.
func TestDamagedBundleIsRetriedWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 30 * time.Second
		store := memstore.Open()
		e := install(t, newMirror(t, mirror.Config{Store: store, Dir: nastest.Scratch(t)}), "x", 1)
		key := "extensions/x/" + e.SHA256 + ".tar.gz"
		write := func(content []byte) {
			_, err := store.WriteFile(t.Context(), key, content, nil)
			require.NoError(t, err)
		}
		good, err := store.ReadFile(t.Context(), key)
		require.NoError(t, err)

		write(bundle(t, version(9)))
		before := store.Stats().Gets
		follower, _ := start(t, mirror.Config{Store: store, Dir: nastest.Scratch(t), Interval: interval})
		time.Sleep(10 * time.Minute)
		require.Equal(t, 1, follower.Stats().Failed)
		require.Less(t, store.Stats().Gets-before, int64(60))

		write(good)
		time.Sleep(interval)
		synctest.Wait()
		require.True(t, has(follower, "x", "1", false))
	})
}

// The long backoff of a damaged bundle does not delay the retry after another, brief failure.
func TestNewFailureRestartsTheBackoff(t *testing.T) {
	for name, isAffected := range map[string]func(op, key string) bool{
		"listing": func(op, _ string) bool { return op == "list" },
		"bundle": func(_, key string) bool {
			return strings.HasPrefix(key, "extensions/good/") && strings.HasSuffix(key, ".tar.gz")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const interval = time.Minute
				store := memstore.Open()
				leader := newMirror(t, mirror.Config{Store: store, Dir: nastest.Scratch(t)})
				e := install(t, leader, "damaged", 1)
				_, err := store.WriteFile(t.Context(), "extensions/damaged/"+e.SHA256+".tar.gz", nil, nil)
				require.NoError(t, err)

				faulty, faults := filestoretest.NewFaults(store)
				follower, _ := start(t, mirror.Config{Store: faulty, Dir: nastest.Scratch(t), Interval: interval})
				time.Sleep(5 * interval)
				synctest.Wait()

				failed := make(chan struct{})
				faults.Before(func(_ context.Context, op, key string) error {
					if !isAffected(op, key) {
						return nil
					}
					faults.Heal()
					close(failed)
					return errors.New("brief outage")
				})
				install(t, leader, "good", 1)
				<-failed
				time.Sleep(3 * time.Second)
				require.True(t, has(follower, "good", "1", false))
			})
		})
	}
}

// The link to the old version stays until the link to the new one replaces it.
func TestUpgradeThatCannotLink(t *testing.T) {
	dir := nastest.Scratch(t)
	m := newMirror(t, mirror.Config{Store: memstore.Open(), Dir: dir})
	install(t, m, "x", 1)
	require.NoError(t, os.MkdirAll(filepath.Join(dir, ".staging/link-x/in the way"), 0o755))
	_, err := m.Install(t.Context(), "x", "2", bytes.NewReader(bundle(t, version(2))), nil)
	require.ErrorContains(t, err, "not yet on this node")
	text, err := os.ReadFile(filepath.Join(dir, "x", "plugin.json"))
	require.NoError(t, err)
	require.Equal(t, "1", string(text))
}
