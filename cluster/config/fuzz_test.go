package config_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/config"
)

func FuzzEnvironment(f *testing.F) {
	type values struct {
		Text    string
		List    []string
		Timeout time.Duration
	}
	f.Add("x", "host=a user=b", "30s")
	f.Add(" ", `["a", "b c"]`, "30")
	f.Fuzz(func(t *testing.T, text, list, timeout string) {
		env := []string{"APP_TEXT=" + text, "APP_LIST=" + list, "APP_TIMEOUT=" + timeout}
		s, err := config.Open(t.Context(), config.Config[values]{Env: env, EnvPrefix: "APP_"})
		if err != nil {
			require.ErrorContains(t, err, "APP_", "an error names the variable")
			return
		}
		if d, err := time.ParseDuration(timeout); err == nil {
			require.Equal(t, d, s.Get().Timeout)
		}
	})
}
