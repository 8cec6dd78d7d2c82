package filestore_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
)

func FuzzMetadata(f *testing.F) {
	f.Add(" 報告書 ")
	f.Add("=?utf-8?q?x?=")
	f.Fuzz(func(t *testing.T, value string) {
		header := filestore.EncodeMetadata(value)
		require.Regexp(t, `^[ -~]*$`, header)
		require.Equal(t, value, filestore.DecodeMetadata(header))
	})
}
