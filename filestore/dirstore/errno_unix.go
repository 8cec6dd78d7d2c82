//go:build unix

package dirstore

import (
	"errors"
	"io/fs"
	"syscall"
)

const nonblock = syscall.O_NONBLOCK

func isNotDir(err error) bool { return errors.Is(err, syscall.ENOTDIR) }
func isNoDevice(err error) bool {
	return errors.Is(err, syscall.ENXIO) || errors.Is(err, syscall.ENODEV)
}
func isStale(err error) bool   { return errors.Is(err, syscall.ESTALE) }
func isInvalid(err error) bool { return errors.Is(err, syscall.EINVAL) }

func isBusy(err error) bool        { return errors.Is(err, syscall.EBUSY) }
func isCrossDevice(err error) bool { return errors.Is(err, syscall.EXDEV) }
func isFull(err error) bool        { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// isBadMount reports whether err may come from a mount that has since been replaced.
func isBadMount(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return errno == syscall.ESTALE || errno == syscall.EROFS || errno == syscall.ENOTCONN
}

// isBadLink reports whether err may come from a symbolic link that leads nowhere or out of the
// store, as opposed to a failure of the storage.
func isBadLink(err error) bool {
	errno, ok := errors.AsType[syscall.Errno](err)
	return !ok || errno == syscall.ELOOP || errno == syscall.ENOENT
}

func inode(fi fs.FileInfo) uint64     { return fi.Sys().(*syscall.Stat_t).Ino }
func device(fi fs.FileInfo) uint64    { return uint64(fi.Sys().(*syscall.Stat_t).Dev) }
func linkCount(fi fs.FileInfo) uint64 { return uint64(fi.Sys().(*syscall.Stat_t).Nlink) }
func group(fi fs.FileInfo) int        { return int(fi.Sys().(*syscall.Stat_t).Gid) }
