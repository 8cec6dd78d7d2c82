//go:build !linux

package dirstore

import (
	"io/fs"
	"os"
	"syscall"
)

func (v *volume) detectLocal() error { return nil }

func (v *volume) tryOpen(string) (*os.File, fs.FileInfo, error) { return nil, nil, errWouldBlock }

func tryRead(syscall.RawConn, []byte, int64, bool) (int, error) { return 0, errWouldBlock }

func isLinked(syscall.RawConn) bool { return false }
