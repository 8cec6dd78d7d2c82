// Package transfer holds the parts of a download that the Store, its drivers and filetus share.
package transfer

import "io"

// Sender is a reader that can pass its file to a writer, which may then use sendfile.
type Sender interface {
	// Send calls w.ReadFrom for the next n bytes, which must exist. It returns
	// errors.ErrUnsupported if they must be read instead.
	Send(w io.ReaderFrom, n int64) (int64, error)
}

// FinalError is a read error after which the Store does not resume the download, but returns Err.
type FinalError struct{ Err error }

func (e FinalError) Error() string { return e.Err.Error() }
func (e FinalError) Unwrap() error { return e.Err }
