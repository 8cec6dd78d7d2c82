package dirstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/nines-go/nines/filestore"
)

// folderAttempts limits the retries while other processes keep removing an empty folder.
const folderAttempts = 100

// errIsObject is the error for a key that needs a folder where there is a file.
var errIsObject = fmt.Errorf("%w: a part of it is an object", filestore.ErrInvalidKey)

// create creates a new file with the configured mode, and its folder if necessary.
func (v *volume) create(name string) (f *os.File, err error) {
	const flags = os.O_WRONLY | os.O_CREATE | os.O_EXCL | nonblock // nonblock saves four fcntl calls.
	for range folderAttempts {
		f, err = v.root.OpenFile(name, flags, cmp.Or(v.cfg.FileMode, 0o600))
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err := v.makeDir(path.Dir(name), true); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}

	if err == nil && v.cfg.FileMode != 0 {
		// The umask must not limit Config.FileMode. A mount that refuses chmod fixes the modes.
		if err := f.Chmod(v.cfg.FileMode); err != nil && !isRefusal(err) {
			return nil, errors.Join(err, f.Close())
		}
	}
	return f, err
}

// writeSmall durably writes one of the store's own files. Writing the same bytes again does not
// disturb a concurrent reader.
func (v *volume) writeSmall(name string, b []byte) error {
	f, err := v.create(name)
	existed := errors.Is(err, fs.ErrExist)
	if existed {
		f, err = v.root.OpenFile(name, os.O_WRONLY, 0)
	}
	if err != nil {
		return err
	}

	if _, err = f.Write(b); err == nil && existed {
		err = f.Truncate(int64(len(b)))
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// readSmall returns up to maxMeta bytes of one of the store's own files.
func (v *volume) readSmall(name string) ([]byte, error) {
	f, err := v.root.Open(name)
	if err != nil {
		return nil, absent(err)
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxMeta))
}

// readNames returns up to n names from a folder, or all if n is 0. A missing folder has none.
func (v *volume) readNames(dir string, n int) ([]string, error) {
	f, err := v.root.Open(dir)
	if errors.Is(absent(err), fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Readdirnames(n)
}

// makeDir durably creates a folder and its parents. With force it does not trust a cache that says
// that they exist. It returns fs.ErrNotExist if another process removed one of them meanwhile.
func (v *volume) makeDir(dir string, force bool) error {
	if dir == "." {
		return nil
	}

	if !force {
		if fi, err := v.root.Stat(dir); err == nil && fi.IsDir() {
			return nil
		}
	}

	if err := v.makeDir(path.Dir(dir), force); err != nil {
		return err
	}

	err := v.root.Mkdir(dir, cmp.Or(v.cfg.DirMode.Perm(), 0o700))
	existed := errors.Is(err, fs.ErrExist)
	if err != nil && !existed {
		return err
	}

	fi, err := v.root.Stat(dir)
	switch {
	case err != nil:
		return err
	case !fi.IsDir():
		return errIsObject
	case existed:
		return nil
	case fi.Mode()&v.cfg.DirMode != v.cfg.DirMode: // The umask must not limit Config.DirMode.
		if err := v.root.Chmod(dir, v.cfg.DirMode|fi.Mode()&fs.ModeSetgid); err != nil && !isRefusal(err) {
			return err
		}
	}

	return v.syncDir(path.Dir(dir))
}

// syncDir makes the entries of a folder durable.
func (v *volume) syncDir(dir string) error {
	f, err := v.root.OpenFile(dir, os.O_RDONLY|nonblock, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // Another process has removed the empty folder.
	}
	if err != nil {
		return err
	}

	err = f.Sync()
	if errors.Is(err, errors.ErrUnsupported) || isInvalid(err) {
		err = nil // Some network file systems write folders through and cannot sync them.
	}
	return errors.Join(err, f.Close())
}

// prune removes a folder and its parents as far as they are empty.
func (v *volume) prune(dir string) {
	for dir != "." && !strings.HasPrefix(dir+"/", filestore.Reserved) && v.removeDir(dir) == nil {
		dir = path.Dir(dir)
	}
}
