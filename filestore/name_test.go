package filestore_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
)

func FuzzKeyFromName(f *testing.F) {
	for name, want := range map[string]string{
		"報告書.pdf": "報告書.pdf", "e\u0301.txt": "é.txt", `C:\fakepath\a.png`: "a.png", "../..": "file",
		"": "file", "a\n\xff?. ": "a___", "NUL.txt": "_NUL.txt", ".nines": "_.nines", ".env": ".env",
	} {
		require.Equal(f, want, filestore.KeyFromName(name))
		f.Add(name)
	}
	long := strings.Repeat("語", 67)
	require.True(f, strings.HasSuffix(filestore.KeyFromName(long+".pdf"), ".pdf"))
	require.NotEqual(f, filestore.KeyFromName(long+"1"), filestore.KeyFromName(long+"2"))
	f.Add(long)
	f.Add("a" + strings.Repeat("\u0301", 200))
	f.Fuzz(func(t *testing.T, name string) {
		key := filestore.KeyFromName(name)
		require.NoError(t, filestore.CheckKey(key))
		require.False(t, strings.ContainsAny(key, `/\`))
	})
}
