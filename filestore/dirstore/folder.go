package dirstore

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// lostAndFound is a folder at the top of an ext file system that only root may open.
const lostAndFound = "lost+found/"

// folder is an open folder. A call on one of its files need not walk the whole path.
type folder struct {
	dir  string // "" or a prefix of keys that ends with a slash
	root *os.Root
}

// openFolder opens dir, which is "" or ends with a slash. A lost+found that it may not open counts
// as missing, so that it does not fail a listing.
func (v *volume) openFolder(dir string) (*folder, error) {
	// The final dot makes the open fail for a pipe, instead of blocking.
	root, err := v.root.OpenRoot(path.Clean("./"+dir) + "/.")
	if strings.HasSuffix("/"+dir, "/"+lostAndFound) && errors.Is(err, fs.ErrPermission) {
		return nil, fs.ErrNotExist
	}
	if err != nil {
		return nil, absent(err)
	}
	return &folder{dir, root}, nil
}

// openNames opens the folder for ReadDir.
func (f *folder) openNames() (*os.File, error) {
	names, err := f.root.OpenFile(".", os.O_RDONLY|nonblock, 0)
	if err != nil {
		return nil, absent(err)
	}
	return leaveRoot(names)
}

// close does not wait for calls in flight.
func (f *folder) close() { _ = f.root.Close() }

// listWindow limits the bytes in which a listing holds the names of one folder, which is enough for
// about a million. A larger folder is read again for each window. Tests lower it.
var listWindow = 64 << 20

// The first window is smaller by this factor, because most listings of a huge folder want a page.
const firstWindowPart = 16

// window holds the first names of a folder, in sorted order once sort is called, in little more
// memory than their bytes. A folder returns its names in any order, so the window drops its later
// half whenever it is full.
type window struct {
	folder *folder
	size   int        // the most bytes that text and spans may take
	text   []byte     // the names, without separators
	spans  []nameSpan // one for each name
	limit  string     // If it is set, the folder has names after it, which did not fit.
}

// nameSpan is the place of a name in window.text.
type nameSpan struct{ start, end uint32 }

const nameSpanSize = 8

func (w *window) bytes(s nameSpan) []byte { return w.text[s.start:s.end] }
func (w *window) len() int                { return len(w.spans) }
func (w *window) name(i int) string       { return string(w.bytes(w.spans[i])) }
func (w *window) isFolder(i int) bool     { return w.text[w.spans[i].end-1] == '/' }

// add adds a name unless it belongs to a later window.
func (w *window) add(name string) {
	if w.limit != "" && name > w.limit {
		return
	}

	start := len(w.text)
	w.text = append(w.text, name...)
	w.spans = append(w.spans, nameSpan{uint32(start), uint32(len(w.text))})
	if len(w.text)+nameSpanSize*len(w.spans) > w.size && len(w.spans) > 1 {
		w.dropLaterHalf()
	}
}

// dropLaterHalf keeps the earlier half of the names, and sets limit to the last of them.
func (w *window) dropLaterHalf() {
	w.sort()

	var text []byte
	w.spans = w.spans[:len(w.spans)/2]
	for i, s := range w.spans {
		start := len(text)
		text = append(text, w.bytes(s)...)
		w.spans[i] = nameSpan{uint32(start), uint32(len(text))}
	}

	w.text = text
	w.limit = w.name(len(w.spans) - 1)
}

func (w *window) sort() {
	slices.SortFunc(w.spans, func(a, b nameSpan) int { return bytes.Compare(w.bytes(a), w.bytes(b)) })
}

// close closes the folder. w may be nil.
func (w *window) close() {
	if w != nil {
		w.folder.close()
	}
}
