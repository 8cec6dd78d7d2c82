package mirror_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/memstore"
	"github.com/nines-go/nines/filestore/mirror"
)

func TestCheckRecoversWithoutRun(t *testing.T) {
	store, faults := filestoretest.NewFaults(memstore.Open())
	m, errDown := newMirror(t, mirror.Config{Store: store, Dir: t.TempDir()}), errors.New("down")
	install(t, m, "weather", 1)
	faults.Before(func(_ context.Context, _, key string) error {
		if key == "extensions/" {
			return errDown
		}
		return nil
	})
	require.ErrorIs(t, m.SetEnabled(t.Context(), "weather", true), errDown)
	require.ErrorIs(t, m.Check(t.Context()), errDown)
	faults.Heal()
	require.NoError(t, m.Check(t.Context()))
	require.True(t, has(m, "weather", "1", true))
}
