package dirstore

import (
	"crypto/sha256"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzRecord(f *testing.F) {
	f.Add([]byte(`{"key":"k","sha256":"47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="}`))
	f.Add([]byte(`{"key":"k","sha256":"","content_type":"text/html"}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if m := parseRecord("k", b); m.Key != "k" || len(m.lastSum()) != sha256.Size {
			require.Zero(t, m, "a damaged record has no attributes")
		}
	})
}
