//go:build !unix

package dirstore

import (
	"io/fs"
	"path/filepath"
)

// removeDir removes an empty folder. On this platform it also removes a file that replaces the
// folder between the check and the removal.
func (v *volume) removeDir(dir string) error {
	if fi, err := v.root.Lstat(filepath.FromSlash(dir)); err == nil && !fi.IsDir() {
		return fs.ErrNotExist
	}
	return v.root.Remove(filepath.FromSlash(dir))
}
