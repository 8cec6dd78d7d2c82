package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/nines-go/nines/internal/textfile"
)

const fileMode = 0o600 // of a new file: it may hold secrets

// note stands beside the file, path + ".version": what the file was when it was last saved through the cluster.
type note struct {
	history
	At time.Time
}

// readFile returns what is at path; nothing where there is no file.
func readFile(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return textfile.DecodeStrict(text)
}

func readNote(path string) (n note, err error) {
	text, err := readFile(path + noteSuffix)
	if err != nil || len(text) == 0 {
		return n, err
	}
	if err := json.Unmarshal(text, &n); err != nil {
		return note{}, fmt.Errorf("%s cannot be read (%w): remove it", path+noteSuffix, err)
	}
	return n, nil
}

const (
	noteSuffix     = ".version"
	previousSuffix = ".previous"
)

// writeFile replaces what is at path so that a crash at any instant leaves the old or the new content whole: temporary file in the same directory,
// fsync, rename, fsync of the directory. A symbolic link stays, and what it points at is replaced. The old content stays at path + ".previous".
func writeFile(path string, text []byte) error {
	target := resolve(path)
	mode := fs.FileMode(fileMode)
	if info, err := os.Stat(target); err == nil {
		mode = info.Mode().Perm()
		old, err := os.ReadFile(target)
		if err != nil {
			return err
		}
		if err := replace(target+previousSuffix, old, mode); err != nil {
			return err
		}
	}
	return replace(target, text, mode)
}

// resolve follows symbolic links, also one to a file that is not there.
func resolve(path string) string {
	if to, err := filepath.EvalSymlinks(path); err == nil {
		return to
	}
	to, err := os.Readlink(path)
	if err != nil {
		return path
	}
	if !filepath.IsAbs(to) {
		to = filepath.Join(filepath.Dir(path), to)
	}
	return to
}

func replace(target string, text []byte, mode fs.FileMode) (err error) {
	dir := filepath.Dir(target)
	f, err := os.CreateTemp(dir, "."+filepath.Base(target)+".*")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = f.Close()
			_ = os.Remove(f.Name())
		}
	}()
	if err = f.Chmod(mode); err != nil {
		return err
	}
	if _, err = f.Write(text); err != nil {
		return err
	}
	if err = f.Sync(); err != nil {
		return err
	}
	if err = f.Close(); err != nil {
		return err
	}
	if err = os.Rename(f.Name(), target); errors.Is(err, syscall.EBUSY) {
		_ = os.Remove(f.Name())
		return overwrite(target, text)
	} else if err != nil {
		return err
	}
	if d, err := os.Open(dir); err == nil { // not every file system has this
		_ = d.Sync()
		_ = d.Close()
	}
	return nil
}

// overwrite writes a file in place. A file that is a mount point cannot be replaced by renaming.
func overwrite(path string, text []byte) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	// The padding keeps the file valid JSON until it is truncated.
	padding := bytes.Repeat([]byte(" "), max(0, int(info.Size())-len(text)))
	if _, err := f.Write(slices.Concat(text, padding)); err != nil {
		return err
	}
	return errors.Join(f.Truncate(int64(len(text))), f.Sync())
}

// writable checks that text can be saved at path. Permissions do not reveal mounts or immutable
// files, so it replaces each file that a Save writes with that file's own contents.
func writable(path string, text []byte) error {
	target := resolve(path)
	f, err := os.CreateTemp(filepath.Dir(target), "."+filepath.Base(target)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // until then it takes the space that the Save will need
	_, err = f.Write(text)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return errors.Join(rewrite(target), rewrite(target+previousSuffix), rewrite(path+noteSuffix))
}

// rewrite replaces a file with its own contents. If there is no file, it checks that one can be
// created in that directory.
func rewrite(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
		if err != nil {
			return err
		}
		return errors.Join(f.Close(), os.Remove(f.Name()))
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return replace(path, text, info.Mode().Perm())
}
