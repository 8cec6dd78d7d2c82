package config_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/bubble"
)

func TestCheckRecoversWithTheFile(t *testing.T) {
	for _, verb := range []string{"save", "reload"} {
		t.Run(verb, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := open(t, `{"ServiceSettings": {"MaxSockets": 7}}`)
				dir := filepath.Dir(s.Stats().Path)
				go s.Run(t.Context())
				require.NoError(t, os.Rename(dir, dir+".gone"))
				if verb == "save" {
					require.Error(t, s.Save(t.Context(), set(func(c *settings) { c.ServiceSettings.MaxSockets = 5 }), nil))
				} else {
					require.Error(t, s.Reload(t.Context()))
				}
				time.Sleep(time.Minute)
				require.ErrorContains(t, s.Check(t.Context()), "could not "+verb)
				require.NoError(t, os.Rename(dir+".gone", dir))
				time.Sleep(time.Minute)
				require.NoError(t, s.Check(t.Context()))
				require.Equal(t, 7, s.Get().ServiceSettings.MaxSockets)
			})
		})
	}
}
