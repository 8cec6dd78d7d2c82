package mirror

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	maxDepth   = 32
	maxName    = 200 // bytes of one path segment
	maxPathLen = 1024
)

// limits bound what an archive may unpack to.
type limits struct {
	size  int64
	files int
}

// unpack extracts a tar.gz archive into the empty directory dir and makes the files durable. It
// fails with ErrBundle at the first entry that is not a regular file or folder, or whose name is
// not plainly below dir, because such an archive cannot be trusted.
func unpack(ctx context.Context, r io.Reader, dir string, max limits) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	z, err := newPaddedGzip(ctxReader{ctx, r})
	if err != nil {
		return fmt.Errorf("%w: no gzip: %w", ErrBundle, err)
	}

	u := &unpacker{root: root, max: max, seen: map[string]bool{}, dirs: map[string]bool{".": true}}
	// The limit includes the headers, so it also stops a decompression bomb made of them.
	t := tar.NewReader(io.LimitReader(z, max.size+int64(max.files)*4096+1<<20))
	for {
		h, err := t.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return bundleError(ctx, "the archive is damaged", err)
		}
		if err := u.unpackEntry(ctx, h, t); err != nil {
			return err
		}
	}

	if len(u.seen) == 0 {
		return fmt.Errorf("%w: it is empty", ErrBundle)
	}

	// gzip verifies its checksum only at the end of the stream.
	if _, err := io.Copy(io.Discard, io.LimitReader(z, 1<<20)); err != nil {
		return bundleError(ctx, "the archive is damaged", err)
	}

	for d := range u.dirs {
		if err := syncDir(root, d); err != nil {
			return err
		}
	}
	return nil
}

// bundleError wraps a read error in ErrBundle, unless the context has ended.
func bundleError(ctx context.Context, problem string, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("%w: %s: %w", ErrBundle, problem, err)
}

// unpacker is the state of one call of unpack.
type unpacker struct {
	root    *os.Root
	max     limits
	size    int64
	entries int             // archive entries so far
	files   int             // regular files so far
	seen    map[string]bool // names so far, in lower case, because some file systems ignore case
	dirs    map[string]bool
}

// unpackEntry unpacks one entry of the archive, whose content r provides.
func (u *unpacker) unpackEntry(ctx context.Context, h *tar.Header, r io.Reader) error {
	bad := func(why string) error { return fmt.Errorf("%w: %q: %s", ErrBundle, shorten(h.Name), why) }
	u.entries++
	if u.entries > u.max.files {
		return u.tooMany()
	}

	name := strings.TrimPrefix(h.Name, "./")
	switch h.Typeflag {
	case tar.TypeDir:
		name = strings.TrimSuffix(name, "/")
		if name == "" || name == "." {
			return nil
		}
	case tar.TypeReg:
	case tar.TypeXGlobalHeader:
		return nil
	default:
		return bad("it is a link, a device or something else that is neither file nor folder")
	}

	if why := badName(name); why != "" {
		return bad(why)
	}
	lower := strings.ToLower(name)
	if u.seen[lower] && h.Typeflag == tar.TypeReg {
		return bad("it comes twice")
	}
	u.seen[lower] = true

	if h.Typeflag == tar.TypeDir {
		return u.mkdir(name)
	}

	if h.Size > u.max.size-u.size {
		return fmt.Errorf("%w: it has more than %d bytes (Config.MaxSize)", ErrBundle, u.max.size)
	}
	u.files++
	if err := u.mkdir(path.Dir(name)); err != nil {
		return err
	}

	mode := fs.FileMode(0o644)
	if h.Mode&0o111 != 0 {
		mode = 0o755
	}
	f, err := u.root.OpenFile(filepath.FromSlash(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}

	n, err := io.Copy(f, io.LimitReader(ctxReader{ctx, r}, u.max.size-u.size+1))
	u.size += n
	switch {
	case err != nil:
		if _, ok := errors.AsType[*fs.PathError](err); !ok { // A PathError comes from the disk.
			err = bundleError(ctx, "the archive is damaged", err)
		}
	case n != h.Size || u.size > u.max.size:
		err = bad("its size differs from its header")
	default:
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// badName returns the reason why a name is refused, or "" if it is acceptable.
func badName(name string) string {
	switch {
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return "its name contains invalid characters"
	case strings.Contains(name, `\`) || !fs.ValidPath(name) || !filepath.IsLocal(filepath.FromSlash(name)):
		return "its name points outside the extension"
	case len(name) > maxPathLen || strings.Count(name, "/") >= maxDepth:
		return "its name is too long or too deep"
	}

	for part := range strings.SplitSeq(name, "/") {
		if len(part) > maxName {
			return "its name is too long"
		}
	}
	return ""
}

// mkdir creates a folder and its parents. They count toward the limit on files even if the archive
// has no entries for them.
func (u *unpacker) mkdir(name string) error {
	exists := u.dirs[name]
	for d := name; !u.dirs[d]; d = path.Dir(d) {
		u.dirs[d] = true
	}

	if u.files+len(u.dirs)-1 > u.max.files { // The top folder does not count.
		return u.tooMany()
	}
	if exists {
		return nil
	}
	if err := u.root.MkdirAll(filepath.FromSlash(name), 0o755); err != nil {
		return fmt.Errorf("%w: %q: %w", ErrBundle, shorten(name), err)
	}
	return nil
}

func (u *unpacker) tooMany() error {
	return fmt.Errorf("%w: it has more than %d files (Config.MaxFiles)", ErrBundle, u.max.files)
}

func syncDir(root *os.Root, name string) error {
	f, err := root.Open(filepath.FromSlash(name))
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func shorten(s string) string {
	if len(s) > 80 {
		return s[:80] + "…"
	}
	return s
}
