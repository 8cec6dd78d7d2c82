package azurestore

import (
	"regexp"
	"strings"
)

// Azure reads a backslash as a slash, and does not support a dot at the end of a segment. A blob's
// name has %5C and %2E in their place. Where the key itself has such an escape, its percent sign
// becomes %25. Other percent signs stay, so nearly every key is the name of its blob.
//
// A name never sorts after its key, which List relies on.
var (
	needsEscape = regexp.MustCompile(`\\|\.(/|$)|%(25)*(5C|2E(/|$))`)
	isEscape    = regexp.MustCompile(`%(25)*(5C|2E(/|$))`)
	// undecided matches an ending whose spelling may depend on the text that follows.
	undecided = regexp.MustCompile(`(\.|%[25E]*)$`)

	escapes   = map[string]string{`\`: "%5C", ".": "%2E", "%": "%25"}
	unescapes = map[string]string{"%5C": `\`, "%2E": ".", "%25": "%"}
)

// blobName returns the name of the blob that holds key.
func blobName(key string) string {
	return needsEscape.ReplaceAllStringFunc(key, func(s string) string { return escapes[s[:1]] + s[1:] })
}

// keyOf reverses blobName. A name that blobName does not produce yields a key with another name.
func keyOf(name string) string {
	return isEscape.ReplaceAllStringFunc(name, func(s string) string { return unescapes[s[:3]] + s[3:] })
}

// blobPrefix returns a prefix of the names of all keys that begin with prefix. It ends in the same
// folder as prefix.
func blobPrefix(prefix string) string {
	return strings.TrimSuffix(blobName(undecided.ReplaceAllString(prefix, "")+"x"), "x")
}
