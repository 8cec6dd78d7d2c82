package cursor

import "strings"

// Span returns a text that stands for two epochs: that of last up to its offset, and next after it.
// It serves as the epoch of a client that counts offsets and can learn a new epoch only by
// reconnecting (R32).
func Span(last Position, next Term) string { return last.String() + ":" + next.String() }

// EpochAt returns the epoch that a Span gives to an offset. It returns any other text unchanged.
func EpochAt(text string, offset uint64) string {
	first, rest, _ := strings.Cut(text, ":")
	number, next, ok := strings.Cut(rest, ":")
	if !ok {
		return text
	}

	last, err := parseUint(number)
	switch {
	case err != nil || first == "" || next == "":
		return text
	case offset <= last:
		return first
	}
	return next
}
