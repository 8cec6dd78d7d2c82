//go:build !linux

package store

import "io"

// Other systems lack the locks that bytelock_linux.go uses, so a process on SQLite shows no presence.

func lockByte(string, int64) io.Closer { return nil }

func isByteLocked(string, int64) bool { return false }
