//go:build unix

package dirstore

import (
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// removeDir removes an empty folder. Unlike os.Root.Remove it leaves a file alone, which another
// process may have put in its place.
func (v *volume) removeDir(dir string) error {
	parent, err := v.root.OpenFile(path.Dir(dir), os.O_RDONLY|nonblock, 0)
	if err != nil {
		return err
	}
	defer parent.Close()

	for {
		if err := unix.Unlinkat(int(parent.Fd()), path.Base(dir), unix.AT_REMOVEDIR); err != unix.EINTR {
			return err
		}
	}
}
