package dirstore

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nines-go/nines/filestore"
)

const (
	tempDir = filestore.Reserved + "tmp"
	metaDir = filestore.Reserved + "meta"

	// These are created early, so that a network file system does not cache their absence.
	probeDir = filestore.Reserved + "probe"
	checkDir = filestore.Reserved + "check"
)

// Whether the file system has hard links.
const (
	linksUnknown = iota
	linksWork
	linksUnsupported
)

// volume is an open directory. A remount replaces it with a new one.
type volume struct {
	cfg    Config
	root   *os.Root
	info   fs.FileInfo // describes the directory itself
	opened time.Time

	id      atomic.Pointer[identity]
	links   atomic.Int32
	suspect atomic.Bool  // A call failed in a way that a new handle may cure.
	freeing atomic.Bool  // See freeLater.
	checked atomic.Int64 // when Config.Dir last led here, as time since opened
	swept   atomic.Int64 // when temporary files were last swept, as time since opened

	attrs    attrCache
	shards   sync.Map // folder name to *shard
	searches sync.Map // record name to the search in flight

	local  bool // The file system is not a network file system.
	memory bool // The file system is tmpfs.

	// top is the directory, if the file system can serve cached files without blocking.
	top     *os.File
	topConn syscall.RawConn
}

// openVolume opens cfg.Dir without writing to it.
func openVolume(cfg Config) (*volume, error) {
	root, err := os.OpenRoot(cfg.Dir)
	if err != nil {
		return nil, err
	}
	d := &volume{cfg: cfg, root: root, opened: time.Now()}
	if d.info, err = root.Stat("."); err == nil {
		err = errors.Join(d.detectLocal(), d.readIdentity())
	}
	if err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// prepare creates the store's own folders and ID, and tests writing and hard links. If the test of
// hard links is inconclusive, the next write calls prepare again.
func (d *volume) prepare() error {
	for _, dir := range []string{tempDir, metaDir, probeDir, checkDir} {
		if err := d.makeDir(dir, false); err != nil {
			return err
		}
	}
	name := newTempName()
	defer d.root.Remove(name)
	if err := d.writeSmall(name, []byte(rand.Text())); err != nil {
		return err
	}
	links := int32(linksWork)
	publish := d.root.Link
	switch err := d.root.Link(name, name+"-link"); {
	case err == nil || errors.Is(err, fs.ErrExist): // NFS may have sent the request twice.
		_ = d.root.Remove(name + "-link")
	case isRefusal(err):
		links, publish = linksUnsupported, d.root.Rename
	default:
		return nil
	}
	if _, err := d.root.Lstat(dirIDFile); errors.Is(err, fs.ErrNotExist) {
		if err := publish(name, dirIDFile); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	d.links.Store(links)
	return d.readIdentity()
}

// isRefusal reports whether err means that the file system does not offer an operation.
func isRefusal(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) ||
		isInvalid(err) || isCrossDevice(err)
}

func (d *volume) close() error {
	if d.top == nil {
		return d.root.Close()
	}
	return errors.Join(d.root.Close(), d.top.Close())
}
