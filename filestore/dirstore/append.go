package dirstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path"

	"github.com/nines-go/nines/filestore"
)

// Appending in place would show readers half of a piece, and copying the object for each piece
// takes quadratic time. Append therefore alternates between two files. The file that it replaces is
// kept as a spare, which lacks only the last piece. The next Append extends the spare and renames
// it into place. Readers that still have the spare open stop at its former size.

const (
	minSpare    = 64 << 10 // Smaller objects are simply copied.
	spareSuffix = ".spare"
)

// sparePath returns the path of the spare of the file fi of key. The spare holds a beginning of
// that file's content.
func sparePath(key string, fi fs.FileInfo) string {
	return path.Join(tempDir, path.Base(metaPath(key, fi))+spareSuffix)
}

// keepsSpares reports whether Append keeps spares, which takes hard links. It is false on a network
// file system, where another machine's cache could go on resolving the key to the spare.
func (v *volume) keepsSpares() bool { return v.local && v.links.Load() == linksWork }

// mayBeSpare reports whether a file may have become a spare and grown between its open and its stat.
// fi then includes uncommitted bytes, so the caller must check that the key has that version.
func (v *volume) mayBeSpare(fi fs.FileInfo) bool { return v.local && fi.Size() >= minSpare }

// Append stages the old content followed by that of r, and commits it like a Put, but under
// a claim on the key.
func (d *driver) Append(ctx context.Context, key string, r io.Reader, opts *filestore.AppendOptions) (filestore.Object, error) {
	opts = cmp.Or(opts, &filestore.AppendOptions{})

	return d.write(ctx, func(st *staged) error {
		old, err := st.vol.open(ctx, key)
		if err != nil {
			return err
		}
		defer old.file.Close()
		if size := old.info.Size(); (opts.At != 0 || opts.CheckAt) && opts.At != size {
			return fmt.Errorf("%w: it has %d bytes, not %d", filestore.ErrPrecondition, size, opts.At)
		}

		h, err := resumeHash(old)
		if err != nil {
			return err
		}

		// The new record keeps the attributes, but gets a new time and checksum.
		st.meta = old.meta
		st.extends = old.info
		st.meta.Key = key
		st.meta.Modified = 0
		st.meta.Recorded = nil

		if err := st.copyFrom(old); err != nil {
			return err
		}
		if err := st.fill(ctx, r, h, &filestore.PutOptions{Size: opts.Size}); err != nil {
			return err
		}
		st.meta.HashState, err = h.(encoding.BinaryMarshaler).MarshalBinary()
		return err
	})
}

// resumeHash returns a hash that has consumed the content of o, or ErrCorrupt if it has to read
// that content and finds another checksum than the recorded one.
func resumeHash(o opened) (hash.Hash, error) {
	h := sha256.New()
	err := h.(encoding.BinaryUnmarshaler).UnmarshalBinary(o.meta.HashState)
	if err == nil && bytes.Equal(h.Sum(nil), o.meta.SHA256) { // An Append has saved its state.
		return h, nil
	}

	h.Reset()
	if _, err := io.Copy(h, io.NewSectionReader(o.file, 0, o.info.Size())); err != nil {
		return nil, err
	}

	if want := o.meta.lastSum(); want != nil && !bytes.Equal(h.Sum(nil), want) {
		return nil, fmt.Errorf("%w: restore the file, or store it again if it was changed on purpose",
			filestore.ErrCorrupt)
	}
	return h, nil
}

// copyFrom starts the staged file with the content of old. On Linux the copy uses copy_file_range,
// which NFS 4.2 and SMB 3 can carry out on the server.
func (st *staged) copyFrom(old opened) error {
	if !st.claimSpare() {
		if err := st.create(st.vol.onOtherDevice(st.meta.Key)); err != nil {
			return err
		}
	}

	// A spare has a beginning of the content already, so only the rest is copied.
	have, err := st.file.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = old.file.Seek(have, io.SeekStart)
	}
	if err == nil {
		_, err = io.CopyN(st.file, old.file, old.info.Size()-have)
	}

	if err == io.EOF || isStale(err) {
		return errors.Join(errReplaced, err)
	}
	return err
}

// errReplaced is the error of an Append that another write has overtaken.
var errReplaced = fmt.Errorf("%w: it was replaced during the append", filestore.ErrPrecondition)

// claimSpare makes the spare the staged file. Of concurrent callers, only one can rename it.
func (st *staged) claimSpare() bool {
	v := st.vol
	name := newTempName()
	if !v.keepsSpares() {
		return false
	}
	if err := v.root.Rename(sparePath(st.meta.Key, st.extends), name); err != nil {
		return false
	}

	// Another link may belong to a backup made with cp -l, which must not change.
	if fi, err := v.root.Lstat(name); err == nil && linkCount(fi) == 1 && fi.Size() <= st.extends.Size() {
		if f, err := v.root.OpenFile(name, os.O_WRONLY, 0); err == nil {
			st.meta.Source = name
			st.file = f
			return true
		}
	}

	v.removeTemp(name)
	return false
}

// keepSpare keeps the file that the staged one extends as its spare, if the key still has that
// file.
func (st *staged) keepSpare() {
	v := st.vol
	name := sparePath(st.meta.Key, st.info)
	if !v.keepsSpares() || st.extends.Size() < minSpare {
		return
	}
	if err := v.root.Link(st.meta.Key, name); err != nil {
		return
	}

	// The link was made by name, so it may lead to the file of a concurrent write.
	if fi, err := v.root.Lstat(name); err != nil || version(fi) != version(st.extends) {
		v.removeTemp(name)
	}
}
