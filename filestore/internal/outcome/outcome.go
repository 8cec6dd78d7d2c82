// Package outcome lets the library recognize a write whose outcome a driver does not know.
package outcome

import "errors"

// ErrUnknown marks a write that may or may not have taken effect.
var ErrUnknown = errors.New("the outcome of the write is unknown")
