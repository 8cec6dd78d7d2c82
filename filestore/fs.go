package filestore

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// FS returns the store as a read-only file system whose files are of type *File. ctx applies to
// every call. It leaves out names that fs.ValidPath rejects, files that List omits, and a folder
// that has the name of an object. Serve uploads with package filehttp: http.FileServerFS would let
// them run scripts.
func (s *Store) FS(ctx context.Context) fs.FS { return storeFS{ctx, s} }

// storeFS keeps a context because fs.FS has no place for one.
type storeFS struct {
	ctx context.Context
	s   *Store
}

func (f storeFS) Open(name string) (fs.File, error) {
	fault := func(err error) (fs.File, error) { return nil, &fs.PathError{Op: "open", Path: name, Err: err} }

	if !fs.ValidPath(name) {
		return fault(fs.ErrInvalid)
	}
	if err := f.checkLiteral(name); err != nil {
		return fault(err)
	}

	// An object takes precedence over a folder of the same name.
	if name != "." {
		file, err := f.s.Open(f.ctx, name)
		if err == nil {
			return file, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			if errors.Is(err, ErrInvalidKey) {
				err = fs.ErrNotExist
			}
			return fault(err)
		}
	}

	entries, err := f.readDir(name)
	if err != nil {
		return fault(err)
	}
	return &dir{info: info{Object{Key: name + "/"}}, entries: entries}, nil
}

// checkLiteral returns fs.ErrNotExist if the storage could find name only by reading a backslash as
// a separator, which io/fs forbids.
func (f storeFS) checkLiteral(name string) error {
	if !f.s.hasAmbiguousBackslash(name) {
		return nil
	}

	// Find the first segment that has a backslash. Its folder must list it under exactly that name.
	for strings.Contains(path.Dir(name), `\`) {
		name = path.Dir(name)
	}

	entries, err := f.readDir(path.Dir(name))
	named := func(e fs.DirEntry) bool { return e.Name() == path.Base(name) }
	if err == nil && !slices.ContainsFunc(entries, named) {
		return fs.ErrNotExist
	}
	return err
}

// ReadDir lists a folder, sorted by name.
func (f storeFS) ReadDir(name string) ([]fs.DirEntry, error) {
	entries, err := f.readDir(name)
	if err != nil {
		return nil, &fs.PathError{Op: "readdir", Path: name, Err: err}
	}
	return entries, nil
}

// readDir is ReadDir without the fs.PathError. It returns fs.ErrNotExist if there is no such
// folder.
func (f storeFS) readDir(name string) ([]fs.DirEntry, error) {
	if !fs.ValidPath(name) {
		return nil, fs.ErrInvalid
	}
	if err := f.checkLiteral(name); err != nil {
		return nil, err
	}

	prefix := strings.TrimPrefix(name+"/", "./")
	if f.s.checkPrefix(prefix) != nil {
		return nil, fs.ErrNotExist
	}

	var entries []fs.DirEntry
	for o, err := range f.s.List(f.ctx, prefix, "/") {
		if omitted, ok := errors.AsType[*OmittedError](err); ok && omitted.OnlyInvalidKeys() {
			break
		}
		if err != nil {
			return nil, err
		}
		if utf8.ValidString(o.Key) {
			entries = append(entries, fs.FileInfoToDirEntry(info{o}))
		}
	}

	if len(entries) == 0 && name != "." {
		return nil, f.checkFolder(name)
	}

	// An object is listed before a folder of the same name, and it is the one that Open finds.
	slices.SortStableFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	return slices.CompactFunc(entries, func(a, b fs.DirEntry) bool { return a.Name() == b.Name() }), nil
}

// checkFolder returns fs.ErrNotExist unless the parent of an empty folder lists it.
func (f storeFS) checkFolder(name string) error {
	for o, err := range f.s.List(f.ctx, name, "/") {
		if err := ignoreOmitted(err); err != nil || o.Key == name+"/" {
			return err
		}

		// The listing is sorted, so the folder cannot follow.
		if o.Key > name+"/" {
			break
		}
	}
	return fs.ErrNotExist
}

// dir is an open folder of a storeFS. entries holds those that ReadDir has not yet returned.
type dir struct {
	info    info
	entries []fs.DirEntry
}

func (d *dir) Stat() (fs.FileInfo, error) { return d.info, nil }
func (d *dir) Close() error               { return nil }
func (d *dir) Read([]byte) (int, error) {
	return 0, &fs.PathError{Op: "read", Path: d.info.Name(), Err: errors.New("is a directory")}
}

func (d *dir) ReadDir(n int) ([]fs.DirEntry, error) {
	if n <= 0 || n > len(d.entries) {
		if n > 0 && len(d.entries) == 0 {
			return nil, io.EOF
		}
		n = len(d.entries)
	}

	out := d.entries[:n]
	d.entries = d.entries[n:]
	return out, nil
}

// info is the fs.FileInfo of an object, or of a folder if the key ends with a slash.
type info struct{ o Object }

func (i info) Name() string       { return path.Base(i.o.Key) }
func (i info) Size() int64        { return i.o.Size }
func (i info) ModTime() time.Time { return i.o.Modified }
func (i info) IsDir() bool        { return strings.HasSuffix(i.o.Key, "/") }
func (i info) Sys() any           { return i.o }
func (i info) Mode() fs.FileMode {
	if i.IsDir() {
		return fs.ModeDir | 0o555
	}
	return 0o444
}
