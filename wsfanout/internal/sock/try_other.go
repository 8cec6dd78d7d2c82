//go:build !unix

package sock

import "net"

// A tryWriter writes without blocking; see try_unix.go. On this platform, only a net.Conn that
// implements it can do so.
type tryWriter interface {
	TryWrite(b []byte) (int, error)
}

func tryWriterOf(nc net.Conn) tryWriter {
	t, _ := nc.(tryWriter)
	return t
}
