package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/config"
)

type optionalSection struct {
	Enable bool
	Port   int
}

func (s optionalSection) Unused() bool { return !s.Enable }

func TestUnusedSectionIsNotHashed(t *testing.T) {
	type before struct{ Name string }
	type after struct {
		Name string
		Mail optionalSection `nines:"omitzero"`
	}
	old, err := config.Open(t.Context(), config.Config[before]{})
	require.NoError(t, err)
	hash := func(mail optionalSection) string {
		store, err := config.Open(t.Context(), config.Config[after]{Default: after{Mail: mail}})
		require.NoError(t, err)
		return store.Hash()
	}
	require.Equal(t, old.Hash(), hash(optionalSection{Port: 25}))
	require.NotEqual(t, hash(optionalSection{true, 25}), hash(optionalSection{true, 26}))
}
