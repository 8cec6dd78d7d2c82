//go:build unix

package dirstore

import (
	"errors"
	"os"
	"syscall"
)

// leaveRoot replaces a folder that was opened in an os.Root, whose ReadDir makes a stat call for
// every name, with one whose ReadDir does not.
func leaveRoot(f *os.File) (*os.File, error) {
	defer f.Close()
	conn, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}

	var fd int
	controlErr := conn.Control(func(old uintptr) {
		// The lock keeps a child process from inheriting the copy before CloseOnExec.
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
		if fd, err = syscall.Dup(int(old)); err == nil {
			syscall.CloseOnExec(fd)
		}
	})
	if err := errors.Join(controlErr, err); err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), f.Name()), nil
}
