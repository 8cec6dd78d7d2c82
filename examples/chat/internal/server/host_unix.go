//go:build unix

package server

import "syscall"

// diskSpace returns the available and total bytes of the file system that holds dir.
func diskSpace(dir string) (free, total uint64, err error) {
	var disk syscall.Statfs_t
	err = syscall.Statfs(dir, &disk)
	return uint64(disk.Bavail) * uint64(disk.Bsize), disk.Blocks * uint64(disk.Bsize), err
}

// openFileLimit returns the number of files that this process may open, if it is limited.
func openFileLimit() (limit uint64, limited bool) {
	var files syscall.Rlimit
	err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files)
	return uint64(files.Cur), err == nil
}
