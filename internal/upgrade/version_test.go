package upgrade_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/upgrade/release"
)

// The npm package and the embed example have versions of their own. TestChatVersionIsNew checks the
// chat's.
func TestOtherVersionsAreNew(t *testing.T) {
	trees, err := release.List()
	lab.Need(t, "the source of the releases", err)
	declaration := regexp.MustCompile(`(?i)\bversion"?: +"(.+?)"`)
	for _, file := range []string{"wsfanout/js/package.json", "examples/embed/main.go"} {
		versionIn := func(root string) string {
			text, err := os.ReadFile(filepath.Join(root, file))
			if errors.Is(err, fs.ErrNotExist) && root != current.source {
				return ""
			}
			require.NoError(t, err)
			match := declaration.FindSubmatch(text)
			require.NotNil(t, match, "%s in %s declares no version", file, root)
			return string(match[1])
		}
		for _, tree := range trees {
			require.NotEqual(t, versionIn(tree.Dir), versionIn(current.source),
				"release %s has the same version: raise it in %s", tree.Name, file)
		}
	}
}
