package store

import (
	"io"
	"os"
	"syscall"
)

// These are F_OFD_GETLK and F_OFD_SETLK. Their locks belong to one open file, so they last when the
// process closes another.
const getLock, setLock = 36, 37

// lockByte takes a shared lock on one byte of a file or directory. It returns nil if that fails.
func lockByte(path string, offset int64) io.Closer {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}

	lock := syscall.Flock_t{Type: syscall.F_RDLCK, Start: offset, Len: 1}
	if syscall.FcntlFlock(f.Fd(), setLock, &lock) != nil {
		_ = f.Close()
		return nil
	}
	return f
}

// isByteLocked reports whether a lock of lockByte is known to exist.
func isByteLocked(path string, offset int64) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()

	lock := syscall.Flock_t{Type: syscall.F_WRLCK, Start: offset, Len: 1}
	return syscall.FcntlFlock(f.Fd(), getLock, &lock) == nil && lock.Type != syscall.F_UNLCK
}
