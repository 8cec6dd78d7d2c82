package transfer

import (
	"errors"
	"io"
)

// NotEOF returns the error of a download in a form that Read may return. Clients of databases and
// of HTTP can report a closed connection as io.EOF, which the caller of Read would take for the end
// of the file. Such an error then matches io.ErrUnexpectedEOF instead. Any other is unchanged.
func NotEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return closedError{err}
	}
	return err
}

// A closedError matches all that its cause does, except io.EOF. It therefore has no Unwrap method.
type closedError struct{ cause error }

func (e closedError) Error() string {
	return e.cause.Error() + ": the storage has closed the connection"
}

func (e closedError) Is(target error) bool {
	if target == io.EOF {
		return false
	}
	return target == io.ErrUnexpectedEOF || errors.Is(e.cause, target)
}

func (e closedError) As(target any) bool { return errors.As(e.cause, target) }
