package dirstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// resolveCached is RESOLVE_CACHED, which makes openat2 fail if any part of the path is not cached.
const resolveCached = 0x20

const zfsMagic = 0x2fc12fc1

// detectLocal finds the type of the file system and sets d.local and d.memory. It sets d.top if the
// file system can open cached files without blocking.
func (d *volume) detectLocal() error {
	top, err := d.root.Open(".")
	if err != nil {
		return err
	}
	conn, err := top.SyscallConn()
	if err != nil {
		return errors.Join(err, top.Close())
	}
	var st unix.Statfs_t
	controlErr := conn.Control(func(fd uintptr) { err = unix.Fstatfs(int(fd), &st) })
	if err = errors.Join(controlErr, err); err != nil {
		return errors.Join(err, top.Close())
	}
	switch uint32(st.Type) { // The field is an int32 on 32-bit systems, where some of these are negative.
	case unix.TMPFS_MAGIC:
		d.memory = true
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC:
	case unix.OVERLAYFS_SUPER_MAGIC, zfsMagic:
		d.local = true
		return top.Close()
	default:
		return top.Close()
	}
	d.local = true
	d.top = top
	d.topConn = conn
	return nil
}

// tryOpen opens a regular file without blocking. It returns errWouldBlock unless the file system is
// local and the whole path is cached and has no symbolic link or mount point.
func (d *volume) tryOpen(name string) (*os.File, fs.FileInfo, error) {
	if d.top == nil {
		return nil, nil, errWouldBlock
	}
	var fd int
	var err error
	closed := d.topConn.Control(func(top uintptr) {
		fd, err = unix.Openat2(int(top), name, &unix.OpenHow{
			Flags:   unix.O_RDONLY | unix.O_NONBLOCK | unix.O_CLOEXEC,
			Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS | resolveCached,
		})
	})
	switch {
	case closed == nil && err == unix.ENOENT:
		return nil, nil, fs.ErrNotExist
	case closed != nil || err != nil:
		return nil, nil, errWouldBlock
	}
	f := os.NewFile(uintptr(fd), name)
	fi, err := statOpened(f)
	if err == nil && !fi.Mode().IsRegular() {
		err = errWouldBlock
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, fi, nil
}

// tryRead reads from the page cache without blocking. It returns errWouldBlock if the data is not
// cached. That error also wraps errors.ErrUnsupported if the file system has no such reads.
func tryRead(conn syscall.RawConn, b []byte, offset int64, memory bool) (n int, err error) {
	if conn == nil {
		return 0, errWouldBlock
	}
	flags := unix.RWF_NOWAIT
	if memory {
		flags = 0
	}
	closed := conn.Read(func(fd uintptr) bool {
		n, err = unix.Preadv2(int(fd), [][]byte{b}, offset, flags)
		return true
	})
	switch {
	case closed != nil:
		return 0, closed
	case err == nil:
		return n, nil
	case err == unix.EAGAIN || err == unix.EINTR:
		return 0, errWouldBlock
	case err == unix.EOPNOTSUPP || err == unix.ENOSYS || err == unix.EINVAL || err == unix.EPERM:
		return 0, fmt.Errorf("%w: %w", errWouldBlock, errors.ErrUnsupported)
	}
	return 0, err
}

// isLinked reports whether an open file still has a name, and so has not been deleted or replaced.
func isLinked(conn syscall.RawConn) bool {
	var st unix.Stat_t
	err := unix.EBADF
	if conn == nil || conn.Control(func(fd uintptr) { err, _ = unix.Fstat(int(fd), &st).(unix.Errno) }) != nil {
		return false
	}
	return err == 0 && st.Nlink > 0
}
