package dirstore

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// changedBefore reports whether a file was last written, linked or renamed before t.
func changedBefore(fi fs.FileInfo, t time.Time) bool {
	return time.Unix(fi.Sys().(*syscall.Stat_t).Ctim.Unix()).Before(t)
}

// openBeneath opens a path inside dir, which may be nil, with one system call. Its error is
// fs.ErrNotExist, or errors.ErrUnsupported if the caller should try package os.
func openBeneath(dir *os.File, name string) (fd int, err error) {
	conn, err := dir.SyscallConn()
	if err != nil {
		return -1, errors.ErrUnsupported
	}

	controlErr := conn.Control(func(dir uintptr) {
		fd, err = unix.Openat2(int(dir), name, &unix.OpenHow{
			Flags:   unix.O_RDONLY | unix.O_NONBLOCK | unix.O_CLOEXEC,
			Resolve: unix.RESOLVE_BENEATH,
		})
	})
	switch {
	case controlErr == nil && err == unix.ENOENT:
		return -1, fs.ErrNotExist
	case controlErr != nil || err != nil:
		return -1, errors.ErrUnsupported
	}
	return fd, nil
}

// readBeneath reads the beginning of a file inside dir. Its errors are those of openBeneath.
func readBeneath(dir *os.File, name string, b []byte) (int, error) {
	fd, err := openBeneath(dir, name)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)

	n, err := unix.Read(fd, b)
	if err != nil {
		return 0, errors.ErrUnsupported
	}
	return n, nil
}

// namesBeneath returns the names in a folder inside dir.
func namesBeneath(dir *os.File, name string) ([]string, error) {
	fd, err := openBeneath(dir, name)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), name)
	defer f.Close()
	return f.Readdirnames(0)
}
