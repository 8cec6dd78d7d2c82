//go:build !unix

package dirstore

import (
	"io/fs"
	"path/filepath"
)

// removeDir removes an empty folder. A file that takes its place between the look and the removal cannot be told from it here.
func (d *volume) removeDir(dir string) error {
	if fi, err := d.root.Lstat(filepath.FromSlash(dir)); err == nil && !fi.IsDir() {
		return fs.ErrNotExist
	}
	return d.root.Remove(filepath.FromSlash(dir))
}
