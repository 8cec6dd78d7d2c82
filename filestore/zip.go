package filestore

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// ZipOptions are the options of Zip. A nil pointer selects the defaults.
type ZipOptions struct {
	NoCompression bool // for contents that are compressed already
}

// Zip streams an archive of the objects below dir to w, with names relative to dir. An empty dir
// selects the whole store. Each entry is one version of an object, but the archive is not a
// snapshot.
//
// No entry leads out of the folder that the archive is extracted to. In a name that would on
// Windows, such as `..\a` or "c:a", backslashes, colons, spaces and percent signs are
// percent-encoded.
//
// A file that cannot be opened, was changed by another program or is deleted during the call does
// not stop it: Zip completes the archive, marks it as incomplete in its comment, and returns an
// *OmittedError. After any other error, such as ErrCorrupt for damage that shows only while a file
// is read, the output is not a valid archive.
func (s *Store) Zip(ctx context.Context, w io.Writer, dir string, opts *ZipOptions) error {
	prefix := ""
	dir = strings.TrimSuffix(dir, "/")
	if dir != "" {
		if err := s.begin(ctx, "zip", dir); err != nil {
			return err
		}
		prefix = dir + "/"
	}

	method := zip.Deflate
	if opts != nil && opts.NoCompression {
		method = zip.Store
	}

	z := zip.NewWriter(w)
	omitted := omissions{}
	for o, err := range s.List(ctx, prefix, "") {
		if err != nil {
			if err := omitted.merge(err); err != nil {
				return err
			}
			break
		}

		r, header, err := s.openEntry(ctx, prefix, o.Key)
		if err != nil {
			err = omitted.fail(ctx, s, o.Key, err)
		} else {
			header.Method = method
			err = writeEntry(z, header, r)
		}
		if err != nil {
			return fmt.Errorf("filestore: zip %q: %w", dir, err)
		}
	}

	var err error
	if len(omitted) > 0 {
		err = z.SetComment(fmt.Sprintf("This archive is incomplete. Files omitted: %d.", len(omitted)))
	}
	if err = errors.Join(err, z.Close()); err != nil {
		return fmt.Errorf("filestore: zip %q: %w", dir, err)
	}
	return omitted.err("zip", dir)
}

// entryEscaper encodes a name that would lead out of the folder of extraction on Windows.
var entryEscaper = strings.NewReplacer(`\`, "%5C", ":", "%3A", " ", "%20", "%", "%25")

// openEntry opens a listed file and chooses its name in the archive.
func (s *Store) openEntry(ctx context.Context, prefix, key string) (io.ReadCloser, *zip.FileHeader, error) {
	name := strings.TrimPrefix(key, prefix)
	if !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return nil, nil, CheckKey(key) // Extractors drop such bytes, which can leave "..".
	}

	// On Windows, a backslash separates folders, and a colon in second place names a drive.
	if hasParentSegment(name) || strings.Trim(name, `\`) != name || strings.IndexByte(name, ':') == 1 {
		name = entryEscaper.Replace(name)
		if taken, err := s.Exists(ctx, prefix+name); taken {
			return nil, nil, fmt.Errorf("its encoded name %q is that of another object: rename it", name)
		} else if err != nil && !errors.Is(err, ErrInvalidKey) {
			return nil, nil, err
		}
	}

	r, o, err := s.getChecked(ctx, key)
	if err == nil && o.RecordedSHA256 != nil { // An entry cannot be taken back, so check it first.
		_, err = io.Copy(io.Discard, r)
		r.Close()
		if err == nil {
			r, o, err = s.getChecked(ctx, key)
		}
	}
	return r, &zip.FileHeader{Name: name, Modified: o.Modified.UTC().Truncate(time.Second)}, err
}

// writeEntry adds the content of r to the archive and closes r.
func writeEntry(z *zip.Writer, header *zip.FileHeader, r io.ReadCloser) error {
	defer r.Close()
	w, err := z.CreateHeader(header)
	if err == nil {
		_, err = io.Copy(w, r)
	}
	if err != nil {
		return fmt.Errorf("%q: %w", header.Name, err)
	}
	return nil
}
