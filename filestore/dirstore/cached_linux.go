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

// zfsMagic identifies ZFS in the result of statfs.
const zfsMagic = 0x2fc12fc1

// detectLocal finds the type of the file system and sets v.local and v.memory. It sets v.top if the
// file system can open cached files without blocking.
func (v *volume) detectLocal() error {
	top, err := v.root.Open(".")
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
		v.memory = true
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC:
	case unix.OVERLAYFS_SUPER_MAGIC, zfsMagic:
		v.local = true
		return top.Close()
	default:
		return top.Close()
	}

	v.local = true
	v.top = top
	v.topConn = conn
	return nil
}

// tryOpen opens a regular file without blocking. It returns errWouldBlock unless the file system is
// local and the whole path is cached and has no symbolic link or mount point.
func (v *volume) tryOpen(name string) (*os.File, fs.FileInfo, error) {
	if v.top == nil {
		return nil, nil, errWouldBlock
	}

	var fd int
	var err error
	controlErr := v.topConn.Control(func(top uintptr) {
		fd, err = unix.Openat2(int(top), name, &unix.OpenHow{
			Flags:   unix.O_RDONLY | unix.O_NONBLOCK | unix.O_CLOEXEC,
			Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS | resolveCached,
		})
	})
	switch {
	case controlErr == nil && err == unix.ENOENT:
		return nil, nil, fs.ErrNotExist
	case controlErr != nil || err != nil:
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
	if memory { // The content of tmpfs is always in memory.
		flags = 0
	}

	connErr := conn.Read(func(fd uintptr) bool {
		n, err = unix.Preadv2(int(fd), [][]byte{b}, offset, flags)
		return true
	})
	switch {
	case connErr != nil:
		return 0, connErr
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
