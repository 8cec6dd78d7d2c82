package config

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// maxDepth limits the objects and arrays that enclose a value, counted from the top of the file.
// The indentation that Save writes grows with the square of the depth.
const maxDepth = 256

// checkDepth returns an error if text, which lies inside depth objects, is nested too deeply. It
// only counts brackets, so it can precede all parsing. The error does not quote the text.
func checkDepth(text []byte, depth int) error {
	inString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			inString = !inString
		case inString:
			if c == '\\' {
				i++ // Skip the escaped character, which may be a quote.
			}
		case c == '}' || c == ']':
			depth--
		case c == '{' || c == '[':
			depth++
			if depth > maxDepth {
				line := bytes.Count(text[:i], []byte("\n")) + 1
				column := utf8.RuneCount(text[bytes.LastIndexByte(text[:i], '\n')+1:i]) + 1
				return fmt.Errorf("objects and lists are nested more than %d levels deep (line %d, column %d): "+
					"flatten the value, or keep it in a file of its own", maxDepth, line, column)
			}
		}
	}
	return nil
}

// checkValueDepth is checkDepth for the value of a name such as "Section.Setting". It counts the
// sections too, so that a file with the value can be read again.
func checkValueDepth(name string, value []byte) error {
	if err := checkDepth(value, strings.Count(name, ".")+1); err != nil {
		return fmt.Errorf("%s: %w", shorten(name), err)
	}
	return nil
}

// checkFileDepth is checkDepth for a file. Releases before 0.1.2 have no limit, so a file that one
// of them has saved is exempt. It is recognized by its version and its indentation.
func checkFileDepth(text []byte, saved Version) error {
	if saved.Number > 0 && bytes.Contains(text, []byte("\n"+strings.Repeat(indent, maxDepth))) {
		return nil
	}
	return checkDepth(text, 0)
}

// checkDepth is checkValueDepth for all values of a peer's document.
func (d *document) checkDepth() error {
	var errs []error
	for _, name := range sortedKeys(d.Values) {
		errs = append(errs, checkValueDepth(name, d.Values[name]))
	}
	for _, e := range d.Extras {
		errs = append(errs, checkValueDepth(strings.Join(e.Path, "."), e.Value))
	}
	return errors.Join(errs...)
}
