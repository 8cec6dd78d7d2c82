package filestore

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// Size limits of keys, in bytes.
const (
	MaxKey     = 1024 // the whole key
	MaxSegment = 200  // each part between slashes
)

// Reserved is the prefix of the store's own objects. Users' keys cannot begin with it, and List
// does not show it.
const Reserved = ".nines/"

// CheckKey returns an error that wraps ErrInvalidKey unless key is valid. A key is UTF-8 in normal
// form C without control characters, has at most MaxKey bytes and is not below Reserved. Its
// segments, which slashes separate, have at most MaxSegment bytes and are not empty, ".", ".." or
// only white space.
//
// New objects need a valid key. Existing files with other names can still be read, moved and
// deleted, unless the name is reserved or has an empty, "." or ".." segment.
//
// A store without Capabilities.LiteralBackslash also refuses a key that would leave its folder or
// reach Reserved if backslashes were slashes, such as `..\b`.
func CheckKey(key string) error {
	if err := checkGrammar(key); err != nil {
		return err
	}
	if strings.HasPrefix(key+"/", Reserved) {
		return fmt.Errorf("%w %q: %s is reserved", ErrInvalidKey, key, Reserved)
	}
	return nil
}

// checkGrammar is CheckKey without the rule that keys are not below Reserved.
func checkGrammar(key string) error {
	fault := func(why string) error { return fmt.Errorf("%w %q: %s", ErrInvalidKey, shorten(key), why) }

	switch {
	case key == "":
		return fault("it is empty")
	case len(key) > MaxKey:
		return fault(fmt.Sprintf("it has %d bytes, at most %d are allowed", len(key), MaxKey))
	case !utf8.ValidString(key):
		return fault("it is not UTF-8")
	case !norm.NFC.IsNormalString(key):
		return fault("it is not in Unicode normal form C")
	case strings.ContainsFunc(key, unicode.IsControl):
		return fault("it has a control character")
	}

	for segment := range strings.SplitSeq(key, "/") {
		switch {
		case segment == "":
			return fault("a segment is empty (leading, trailing or double slash)")
		case segment == "." || segment == "..":
			return fault("a segment is . or ..")
		case strings.TrimSpace(segment) == "":
			return fault("a segment is white space alone")
		case len(segment) > MaxSegment:
			return fault(fmt.Sprintf("a segment has %d bytes, at most %d are allowed", len(segment), MaxSegment))
		}
	}
	return nil
}

// wrapInvalidKey adds ErrInvalidKey to the error of a call on a name that is not a valid key, if no
// file has that name or if storages commonly reject it.
func wrapInvalidKey(name string, err error) error {
	odd := func(segment string) bool {
		return len(segment) > MaxSegment || strings.TrimSpace(segment) == ""
	}
	rejected := len(name) > MaxKey || slices.ContainsFunc(strings.Split(name, "/"), odd) ||
		!utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl)

	if invalid := CheckKey(name); invalid != nil && (rejected || errors.Is(err, fs.ErrNotExist)) {
		return fmt.Errorf("%w (%w)", err, invalid)
	}
	return err
}

// hasAmbiguousBackslash reports whether name has a backslash that the storage may read as a slash.
func (s *Store) hasAmbiguousBackslash(name string) bool {
	return strings.Contains(name, `\`) && !s.driver.Capabilities().LiteralBackslash
}

// withSlashes returns name with its backslashes replaced by slashes.
func withSlashes(name string) string { return strings.ReplaceAll(name, `\`, "/") }

// checkPrefix accepts every beginning of a name that checkConfined accepts. It is stricter about
// backslashes, because the folders `\a` and `a\` may contain the objects of the folder "a".
func (s *Store) checkPrefix(prefix string) error {
	// A prefix may end in a segment that is still empty, "." or "..". The letter completes it.
	name := prefix + "x"
	if s.checkConfined(name) != nil {
		return unconfinedError(prefix)
	}

	if !s.hasAmbiguousBackslash(prefix) {
		return nil
	}
	if s.checkConfined(withSlashes(name)) != nil || hasParentSegment(prefix) {
		return unconfinedError(prefix)
	}
	return nil
}

// checkConfined accepts a name, valid as a key or not, if each of its segments leads further down
// in this storage and the name is not reserved.
func (s *Store) checkConfined(name string) error {
	if strings.ContainsRune(name, 0) || strings.HasPrefix(name+"/", Reserved) {
		return CheckKey(name)
	}

	// Where backslashes may be separators, a segment such as `.\` does not lead down either.
	ambiguous := s.hasAmbiguousBackslash(name)
	for segment := range strings.SplitSeq(name, "/") {
		if ambiguous {
			segment = path.Clean("/" + withSlashes(segment))[1:]
		}
		if segment == "" || segment == "." || segment == ".." {
			return unconfinedError(name)
		}
	}

	if ambiguous && (hasParentSegment(name) || strings.HasPrefix(path.Clean("/"+withSlashes(name))+"/", "/"+Reserved)) {
		return unconfinedError(name)
	}
	return nil
}

// unconfinedError returns the error for a name or prefix that may lead out of its folder.
func unconfinedError(name string) error {
	return fmt.Errorf(`%w %q: the storage may read it as a path to another folder: `+
		`use no empty, ".", ".." or reserved segment between slashes or backslashes`,
		ErrInvalidKey, shorten(name))
}

// hasParentSegment reports whether name has a ".." segment on a system that reads backslashes as
// slashes and ignores trailing spaces.
func hasParentSegment(name string) bool {
	for segment := range strings.SplitSeq(withSlashes(name), "/") {
		if strings.TrimRight(segment, " ") == ".." {
			return true
		}
	}
	return false
}

// foldKey returns the same string for keys that some storage treats as one: keys that differ in
// case, Unicode normalization, kind of slash, or dots and spaces at the end of a segment.
func foldKey(key string) string {
	segments := strings.Split(withSlashes(strings.ToLower(strings.ToUpper(norm.NFKC.String(key)))), "/")
	for i, segment := range segments {
		segments[i] = strings.TrimRight(segment, ". ")
	}
	return path.Join(segments...)
}

// shorten cuts a long key or value for an error message.
func shorten(key string) string {
	if len(key) > 80 {
		return key[:80] + "…"
	}
	return key
}
