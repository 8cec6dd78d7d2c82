package dirstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"

	"github.com/nines-go/nines/filestore"
)

// openAttempts limits the attempts to open an object that is being replaced.
const openAttempts = 20

// statOpened is a variable so that tests can run writes between an open and its stat.
var statOpened = (*os.File).Stat

// opened is an object's open file and its attributes.
type opened struct {
	file *os.File
	info fs.FileInfo
	meta meta
}

// Get opens the file. The reader keeps that content even if the object is replaced or deleted.
func (d *driver) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	opts = cmp.Or(opts, &filestore.GetOptions{})

	v := d.current.Load()
	o, err := v.openCached(key)
	cached := err == nil
	if !cached {
		o, err = onVolume(ctx, d, 0, func(v *volume) (opened, error) { return v.open(ctx, key) },
			func(late opened) { late.file.Close() })
	}
	if err != nil {
		return nil, filestore.Object{}, err
	}

	return v.newFileReader(ctx, o.file, o.info, cached, opts), o.meta.object(key, o.info), nil
}

func (d *driver) Stat(ctx context.Context, key string) (filestore.Object, error) {
	if o, err := d.current.Load().openCached(key); err == nil {
		return o.meta.object(key, o.info), o.file.Close()
	}
	return onVolume(ctx, d, 0, func(v *volume) (filestore.Object, error) { return v.stat(ctx, key) }, nil)
}

// openCached opens an object if that is possible without waiting for the storage. After any error,
// the caller takes the slow path, which also checks where Config.Dir leads.
func (v *volume) openCached(key string) (opened, error) {
	if !v.recentlyChecked() {
		return opened{}, errWouldBlock
	}

	f, fi, err := v.tryOpen(key)
	if err != nil {
		return opened{}, err
	}

	name := metaPath(key, fi)
	m, ok := v.attrs.get(name)
	if !ok {
		if v.mayBeSpare(fi) {
			again, now, err := v.tryOpen(key)
			again.Close()
			if err != nil || version(now) != version(fi) {
				return opened{}, errors.Join(errWouldBlock, f.Close())
			}
		}

		if m, err = v.tryLoadRecord(key, name); err != nil {
			return opened{}, errors.Join(err, f.Close())
		}
		v.attrs.put(name, m)
	}
	return opened{f, fi, m}, nil
}

// open opens an object. On a network file system this contacts the server, whereas a stat may not.
// A file without a record is opened twice, because its record is also gone if another writer has
// just replaced it.
func (v *volume) open(ctx context.Context, key string) (o opened, err error) {
	var searched string // the path of the missing record for which an earlier attempt has searched
	var found meta      // the result of that search
	for try := 0; try < openAttempts && ctx.Err() == nil; try++ {
		if o.file, o.info, err = v.openFile(key); err != nil {
			if !v.wasReplaced(key, err) {
				return opened{}, err
			}
			continue
		}

		if v.mayBeSpare(o.info) {
			if now, err := v.root.Stat(key); err != nil || version(now) != version(o.info) {
				o.file.Close()
				continue
			}
		}

		name := metaPath(key, o.info)
		if o.meta, err = v.loadRecord(key, name); err == nil {
			return o, nil
		}

		// The result of a search counts only if the next attempt opens the same file.
		if errors.Is(err, fs.ErrNotExist) {
			if name == searched {
				o.meta = found
				v.attrs.put(name, found)
				return o, nil
			}
			if found, err = v.searchOnce(key, o.file, o.info); err == nil {
				searched = name
			}
		}

		if err = errors.Join(err, o.file.Close()); err != nil && !isStale(err) {
			return opened{}, fmt.Errorf("%w: %w", errAttributes, err)
		}
	}

	if err = errors.Join(err, ctx.Err()); err == nil {
		err = fmt.Errorf("%w: it was replaced during every attempt to read it", filestore.ErrPrecondition)
	}
	return opened{}, err
}

// errAttributes marks an error that concerns the record, and not the file itself.
var errAttributes = errors.New("its attributes cannot be read")

// wasReplaced reports whether opening key failed because another file took its place.
func (v *volume) wasReplaced(key string, err error) bool {
	if !errors.Is(err, fs.ErrNotExist) {
		return isStale(err)
	}
	fi, err := v.root.Lstat(key)
	return err == nil && fi.Mode().IsRegular()
}

// openFile opens a regular file. Anything else is not an object.
func (v *volume) openFile(key string) (*os.File, fs.FileInfo, error) {
	f, err := v.root.OpenFile(key, os.O_RDONLY|nonblock, 0) // Opening a pipe would block.
	if err != nil {
		return nil, nil, v.absent(key, err)
	}

	fi, err := statOpened(f)
	if err == nil && !fi.Mode().IsRegular() {
		err = fs.ErrNotExist
	}
	if err != nil {
		f.Close()
		return nil, nil, err
	}
	return f, fi, nil
}

// stat returns the attributes of an object. It opens the file only if its record cannot be read
// under its own version.
func (v *volume) stat(ctx context.Context, key string) (filestore.Object, error) {
	fi, err := v.root.Stat(key)
	for try := 1; isStale(err) && try < openAttempts && ctx.Err() == nil; try++ {
		fi, err = v.root.Stat(key)
	}

	if err != nil {
		return filestore.Object{}, v.absent(key, err)
	}
	if !fi.Mode().IsRegular() {
		return filestore.Object{}, fs.ErrNotExist
	}
	if m, err := v.loadRecord(key, metaPath(key, fi)); err == nil {
		return m.object(key, fi), nil
	}

	o, err := v.open(ctx, key)
	if errors.Is(err, fs.ErrPermission) && !errors.Is(err, errAttributes) {
		return meta{}.object(key, fi), nil // Another user's file can still be listed.
	}
	if err != nil {
		return filestore.Object{}, err
	}
	return o.meta.object(key, o.info), o.file.Close()
}

// absent returns fs.ErrNotExist for a path that cannot be a regular file.
func absent(err error) error {
	if isNotDir(err) || isNoDevice(err) || errors.Is(err, syscall.ENAMETOOLONG) {
		return fs.ErrNotExist
	}
	return err
}

// absent also returns fs.ErrNotExist for a key that leaves the store through a symbolic link.
func (v *volume) absent(key string, err error) error {
	if err = absent(err); isBadLink(err) && v.throughLink(key) {
		return fs.ErrNotExist
	}
	return err
}

// throughLink reports whether any segment of key is a symbolic link.
func (v *volume) throughLink(key string) bool {
	for i := range key + "/" {
		if i == len(key) || key[i] == '/' {
			if fi, err := v.root.Lstat(key[:i]); err != nil {
				return false
			} else if fi.Mode()&fs.ModeSymlink != 0 {
				return true
			}
		}
	}
	return false
}
