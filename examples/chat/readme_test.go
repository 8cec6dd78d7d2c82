package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFeatureTableNamesTestsThatExist(t *testing.T) {
	exists := map[string]bool{} // by the name that the table uses
	declaration := regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	require.NoError(t, filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != "../.." && strings.HasPrefix(d.Name(), ".") {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		prefix := filepath.Base(filepath.Dir(path)) + "."
		if strings.Contains(filepath.ToSlash(path), "/examples/chat/") {
			prefix = ""
		}
		source, err := os.ReadFile(path)
		for _, m := range declaration.FindAllSubmatch(source, -1) {
			exists[prefix+string(m[1])] = true
		}
		return err
	}))

	readme, err := os.ReadFile("README.md")
	require.NoError(t, err)
	_, table, found := strings.Cut(string(readme), "| Feature | Setting or command | Test |\n|---|---|---|\n")
	require.True(t, found)
	table, _, _ = strings.Cut(table, "\n\n")
	for row := range strings.Lines(table) {
		tests := regexp.MustCompile("`((?:\\w+\\.)?Test\\w+)`").FindAllStringSubmatch(row, -1)
		require.Equal(t, len(tests) == 0, strings.Contains(row, "| not implemented |"), row)
		for _, m := range tests {
			require.True(t, exists[m[1]], "there is no %s", m[1])
		}
	}
}
