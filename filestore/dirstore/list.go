package dirstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"slices"
	"strings"

	"github.com/nines-go/nines/filestore"
)

// List walks the folders below the prefix in the order of the keys' bytes.
func (d *driver) List(ctx context.Context, prefix, delimiter string) iter.Seq2[filestore.Object, error] {
	return d.ListAfter(ctx, prefix, delimiter, "")
}

// ListAfter is List for the keys that sort after start. It does not read earlier folders.
func (d *driver) ListAfter(ctx context.Context, prefix, delimiter, start string) iter.Seq2[filestore.Object, error] {
	return func(yield func(filestore.Object, error) bool) {
		records, err := onVolume(ctx, d, 0, func(v *volume) (*recordIndex, error) { return v.openRecords(), nil },
			(*recordIndex).close)
		if err != nil {
			yield(filestore.Object{}, err)
			return
		}
		defer records.close()

		dir := prefix[:strings.LastIndexByte(prefix, '/')+1]
		w := walk{
			driver:  d,
			vol:     records.vol,
			records: records,
			ctx:     ctx,
			prefix:  prefix,
			start:   start,
			flat:    delimiter == "",
			yield:   yield,
			omitted: map[string]error{},
		}
		if w.yieldFolder(dir) && len(w.omitted) > 0 {
			yield(filestore.Object{}, &filestore.OmittedError{Files: w.omitted})
		}
	}
}

// A listing describes its first exactFiles files one by one, so that a short page costs nothing for
// later files. After that it describes them in batches, which saves switches between goroutines. A
// batch has one file for each lookAheadPart that have been described, and at most maxLookAhead.
const (
	exactFiles    = 128
	lookAheadPart = 16
	maxLookAhead  = 256
)

// walk is the state of one listing. The methods that are documented to block run inside await. They
// may outlive the listing, so they change no field.
type walk struct {
	driver  *driver
	vol     *volume
	records *recordIndex
	start   string // Only later keys are listed.
	ctx     context.Context
	prefix  string
	flat    bool // There is no delimiter, so the walk descends into folders.
	yield   func(filestore.Object, error) bool

	files   int // how many files have been described
	omitted map[string]error
}

// omit records a file or folder that cannot be listed, and reports whether the walk continues. It
// does not if the context has ended or the folder is the one that the listing starts in.
func (w *walk) omit(name string, cause error) bool {
	top := name == w.prefix[:strings.LastIndexByte(w.prefix, '/')+1]
	if top || w.ctx.Err() != nil {
		w.yield(filestore.Object{}, cmp.Or(w.ctx.Err(), cause))
		return false
	}

	w.omitted[name] = cause
	return true
}

// errLink is the cause for which a listing omits a symbolic link.
var errLink = fmt.Errorf("%w: it is a symbolic link that does not lead to a file inside the store: "+
	"replace it with the files that it points to, or remove it", filestore.ErrInvalidKey)

// eachName calls fn with the names in a folder, unsorted, until fn returns false. The name of a
// folder ends with a slash, which makes it sort like the keys below it. It blocks.
func (w *walk) eachName(f *folder, fn func(name string, kind fs.FileMode) bool) error {
	names, err := f.openNames()
	if err != nil {
		return err
	}
	defer names.Close()

	for w.ctx.Err() == nil {
		entries, err := names.ReadDir(512)
		for _, e := range entries {
			name := e.Name()
			if e.IsDir() {
				name += "/"
			}
			own := (f.dir == "" && name == filestore.Reserved) || strings.HasPrefix(name, besidePrefix)
			if !own && !fn(name, e.Type()) {
				return nil
			}
		}

		if err == io.EOF || (err == nil && len(entries) == 0) {
			return nil
		}
		if err != nil {
			return absent(err)
		}
	}
	return w.ctx.Err()
}

// wants reports whether a file or folder may have keys that belong to the listing.
func (w *walk) wants(key string) bool {
	isDir := strings.HasSuffix(key, "/")
	leadsToPrefix := isDir && strings.HasPrefix(w.prefix, key)
	if !strings.HasPrefix(key, w.prefix) && !leadsToPrefix {
		return false
	}

	// A folder that start is inside of sorts before it, but may have later keys.
	return key > w.start || (isDir && w.flat && strings.HasPrefix(w.start, key))
}

// nextWindow opens a folder and reads the wanted names that follow last. It blocks.
func (w *walk) nextWindow(dir, last string) (*window, error) {
	f, err := w.vol.openFolder(dir)
	if err != nil {
		return nil, err
	}

	win := &window{folder: f, size: listWindow}
	if last == "" {
		win.size /= firstWindowPart
	}
	err = w.eachName(f, func(name string, _ fs.FileMode) bool {
		if name > last && w.wants(dir+name) {
			win.add(name)
		}
		return true
	})
	if err != nil {
		f.close()
		return nil, err
	}

	win.sort()
	return win, nil
}

// yieldFolder yields the objects below a folder, and reports whether the walk continues.
func (w *walk) yieldFolder(dir string) bool {
	for last := ""; ; {
		win, err := await(w.ctx, 0, func() (*window, error) { return w.nextWindow(dir, last) }, (*window).close)
		if err != nil {
			return errors.Is(err, fs.ErrNotExist) || w.omit(dir, err)
		}
		if proceed := w.yieldWindow(win); !proceed || win.limit == "" {
			return proceed
		}
		last = win.limit
	}
}

// yieldWindow yields the objects of a window and closes it, and reports whether the walk continues.
func (w *walk) yieldWindow(win *window) bool {
	defer win.close()
	for i := 0; i < win.len(); {
		if err := w.ctx.Err(); err != nil {
			w.yield(filestore.Object{}, err)
			return false
		}

		if win.isFolder(i) {
			if !w.yieldSubfolder(win.folder.dir + win.name(i)) {
				return false
			}
			i++
			continue
		}

		// The next files, up to the next folder, form one batch.
		n := 1
		if w.files >= exactFiles {
			n = min(w.files/lookAheadPart, maxLookAhead)
		}

		var names []string
		for ; i < win.len() && len(names) < n && !win.isFolder(i); i++ {
			names = append(names, win.name(i))
		}

		w.files += len(names)
		if !w.yieldFiles(win.folder, names) {
			return false
		}
	}
	return true
}

// yieldSubfolder yields the objects below a folder or, with a delimiter, the folder itself if it
// has any. It reports whether the walk continues.
func (w *walk) yieldSubfolder(key string) bool {
	if w.flat || !strings.HasPrefix(key, w.prefix) {
		return w.yieldFolder(key)
	}

	found, err := await(w.ctx, 0, func() (bool, error) { return w.hasFiles(key), w.ctx.Err() }, nil)
	if err != nil {
		return w.omit(key, err)
	}
	return !found || w.yield(filestore.Object{Key: key}, nil)
}

// yieldFiles yields the objects among some files of a folder, and reports whether the walk
// continues.
func (w *walk) yieldFiles(f *folder, names []string) bool {
	type result struct {
		object filestore.Object
		err    error
	}

	results, err := await(w.ctx, 0, func() ([]result, error) {
		results := make([]result, len(names))
		for i := 0; i < len(names) && w.ctx.Err() == nil; i++ {
			results[i].object, results[i].err = w.describe(f, names[i])
		}
		return results, nil
	}, nil)

	for i, name := range names {
		if err := cmp.Or(err, w.ctx.Err()); err != nil {
			w.yield(filestore.Object{}, err)
			return false
		}
		switch r := results[i]; {
		case errors.Is(r.err, fs.ErrNotExist): // It is not an object, or has just been deleted.
		case r.err != nil:
			if !w.omit(f.dir+name, r.err) {
				return false
			}
		default:
			if !w.yield(r.object, nil) {
				return false
			}
		}
	}
	return true
}

// describe returns the object that a name stands for, or fs.ErrNotExist. It blocks.
func (w *walk) describe(f *folder, name string) (o filestore.Object, err error) {
	v := w.vol
	key := f.dir + name
	if !v.recentlyChecked() {
		if v, err = w.driver.volume(); err != nil {
			return o, err
		}
	}

	// The index belongs to the volume on which the listing began. stat handles every case that the
	// index cannot.
	found := false
	if v == w.vol {
		o, found = w.records.describe(f, name)
	}
	if !found {
		if o, err = v.stat(w.ctx, key); errors.Is(err, fs.ErrNotExist) {
			err = cmp.Or(v.checkLink(key), err)
		} else if isBadMount(err) {
			v.suspect.Store(true)
		}
	}

	// A file with such a name is an object only if the store has recorded a checksum for it.
	if err == nil && o.SHA256 == nil && o.RecordedSHA256 == nil && isDeletedWhileOpen(name) {
		err = fs.ErrNotExist
	}
	return o, err
}

// checkLink returns errLink if key is a symbolic link to a folder or out of the store.
func (v *volume) checkLink(key string) error {
	if fi, err := v.root.Lstat(key); err != nil || fi.Mode()&fs.ModeSymlink == 0 {
		return nil
	}

	fi, err := v.root.Stat(key)
	if (err == nil && !fi.IsDir()) || errors.Is(absent(err), fs.ErrNotExist) {
		return nil
	}
	return errLink
}

// isDeletedWhileOpen reports whether name is one that an NFS client or FUSE gives to a deleted file
// until its last reader closes it.
func isDeletedWhileOpen(name string) bool {
	matches := func(prefix string, digits int) bool {
		rest, ok := strings.CutPrefix(name, prefix)
		return ok && len(rest) == digits && strings.Trim(rest, "0123456789abcdef") == ""
	}
	return matches(".nfs", 24) || matches(".fuse_hidden", 16)
}

// hasFiles reports whether there may be a file anywhere below a folder. An empty folder is not
// listed. hasFiles blocks.
func (w *walk) hasFiles(dir string) bool {
	found := false
	var folders []string
	f, err := w.vol.openFolder(dir)
	if err == nil {
		err = w.eachName(f, func(name string, kind fs.FileMode) bool {
			switch {
			case kind.IsDir():
				folders = append(folders, dir+name)
			case kind.IsRegular() && !isDeletedWhileOpen(name):
				found = true
			default:
				_, err := w.describe(f, name)
				found = !errors.Is(err, fs.ErrNotExist)
			}
			return !found
		})
		f.close()
	}

	unreadable := err != nil && !errors.Is(err, fs.ErrNotExist)
	return found || unreadable || slices.ContainsFunc(folders, w.hasFiles)
}
