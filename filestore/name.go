package filestore

import (
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

const maxExtension = 32 // bytes of an extension that a shortened name keeps

// reservedName matches the names that Windows takes for devices, and the folder Reserved.
var reservedName = regexp.MustCompile(`(?i)^((con|prn|aux|nul|(com|lpt)[0-9¹²³]) *(\.|$)|\.nines$)`)

// KeyFromName turns the name of an uploaded file into one key segment that is valid in every store.
// It keeps letters of all scripts. It drops any folders, normalizes the name to Unicode form C, and
// replaces control characters and those that Windows forbids with "_". A name longer than
// MaxSegment is shortened and keeps its extension. If nothing is left, the result is "file".
//
// Different names can give the same result, so put it below a unique prefix, and keep the original
// in PutOptions.Filename.
func KeyFromName(name string) string {
	// Keep the last segment, and replace the characters that Windows forbids or that are not text.
	name = strings.TrimRight(withSlashes(name), "/")
	name = strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cc, unicode.Bidi_Control) ||
			strings.ContainsRune("<>:\"|?*\ufffd\ufffe\uffff", r) {
			return '_'
		}
		return r
	}, name[strings.LastIndexByte(name, '/')+1:])

	name = strings.TrimRightFunc(name, func(r rune) bool { return r == '.' || unicode.IsSpace(r) })
	name = norm.NFC.String(strings.TrimSpace(name))
	if name == "" {
		return "file"
	}

	if reservedName.MatchString(name) {
		name = "_" + name
	}
	if len(name) <= MaxSegment {
		return name
	}

	// The hash keeps long names apart that differ only in the part that is cut off.
	sum := sha256.Sum256([]byte(name))
	suffix := fmt.Sprintf("-%x", sum[:4])
	if ext := path.Ext(name); len(ext) <= maxExtension {
		suffix += ext
	}
	return strings.ToValidUTF8(name[:MaxSegment-len(suffix)], "") + suffix
}
