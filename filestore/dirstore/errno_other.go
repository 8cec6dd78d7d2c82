//go:build !unix

package dirstore

import (
	"errors"
	"io/fs"
	"syscall"
)

const nonblock = 0

// Windows error codes.
const (
	errInvalidFunction = syscall.Errno(1)
	errNotSameDevice   = syscall.Errno(17)
	errHandleDiskFull  = syscall.Errno(39)
	errNetnameDeleted  = syscall.Errno(64)
	errDiskFull        = syscall.Errno(112)
)

func isNotDir(error) bool          { return false }
func isNoDevice(error) bool        { return false }
func isStale(error) bool           { return false }
func isBusy(error) bool            { return false }
func isBadLink(error) bool         { return true }
func isInvalid(err error) bool     { return errors.Is(err, errInvalidFunction) }
func isCrossDevice(err error) bool { return errors.Is(err, errNotSameDevice) }
func isBadMount(err error) bool    { return errors.Is(err, errNetnameDeleted) }
func isFull(err error) bool        { return errors.Is(err, errDiskFull) || errors.Is(err, errHandleDiskFull) }

func inode(fs.FileInfo) uint64     { return 0 }
func device(fs.FileInfo) uint64    { return 0 }
func linkCount(fs.FileInfo) uint64 { return 1 }
func group(fs.FileInfo) int        { return 0 }
