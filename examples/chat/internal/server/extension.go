package server

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/filestore/mirror"
	"github.com/nines-go/nines/internal/textfile"
)

// Bounds of an extension.
const (
	maxBundle   = 16 << 20 // bytes, compressed
	maxUnpacked = 64 << 20
	maxEntries  = 1000
	maxCommands = 50
)

// manifestFile is what each bundle has at its top.
const manifestFile = "extension.json"

// manifest says what an extension adds to the page. Nothing of it runs on a server.
type manifest struct {
	ID       string            `json:"id"`
	Version  string            `json:"version"`
	Name     string            `json:"name"`
	About    string            `json:"about,omitempty"`
	Commands map[string]string `json:"commands,omitempty"` // "shrug": what stands in a message in the place of /shrug; {text} is what follows it
	Script   string            `json:"script,omitempty"`   // path of a module in the bundle
	Style    string            `json:"style,omitempty"`    // path of a style sheet in it
}

var (
	extensionID = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,63}$`)
	commandName = regexp.MustCompile(`^[a-z0-9-]{1,32}$`)
)

// readManifest finds the manifest of a bundle and judges it.
func readManifest(bundle []byte) (m manifest, err error) {
	z, err := gzip.NewReader(bytes.NewReader(bundle))
	if err != nil {
		return m, errors.New("it is no tar archive compressed with gzip: make it with `tar -czf NAME.tar.gz -C FOLDER .`")
	}
	var text []byte
	files := map[string]bool{}
	for t := tar.NewReader(io.LimitReader(z, maxUnpacked+maxEntries*4096)); ; {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return m, fmt.Errorf("it is damaged, or larger than %d MiB: %w", maxUnpacked>>20, err)
		}
		name := strings.TrimPrefix(h.Name, "./")
		files[name] = h.Typeflag == tar.TypeReg
		if name == manifestFile {
			if text, err = io.ReadAll(io.LimitReader(t, maxBody)); err != nil {
				return m, fmt.Errorf("it is damaged: %w", err)
			}
		}
	}
	if text == nil {
		return m, errors.New("it has no " + manifestFile + " at its top: make it with `tar -czf NAME.tar.gz -C FOLDER .`")
	}
	if text, err = textfile.DecodeStrict(text); err != nil {
		return m, fmt.Errorf("%s: %w", manifestFile, err)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&m); err != nil {
		return m, fmt.Errorf("%s: %w", manifestFile, err)
	}
	if key := repeatedKey(json.NewDecoder(bytes.NewReader(text))); key != "" {
		return m, fmt.Errorf("%s has the key %q twice in one object: remove one", manifestFile, key)
	}
	return m, m.validate(files)
}

// repeatedKey consumes a valid JSON value and returns a key that occurs twice in one of its objects, or
// "". Decoding would silently drop the first value of such a key.
func repeatedKey(d *json.Decoder) string {
	open, _ := d.Token()
	if _, nested := open.(json.Delim); !nested {
		return ""
	}
	seen := map[string]bool{}
	for d.More() {
		if open == json.Delim('{') {
			token, _ := d.Token()
			key := strings.ToLower(fmt.Sprint(token))
			if seen[key] {
				return key
			}
			seen[key] = true
		}
		if key := repeatedKey(d); key != "" {
			return key
		}
	}
	_, _ = d.Token() // the closing delimiter
	return ""
}

// validate tells every fault at once; files are those of the bundle.
func (m *manifest) validate(files map[string]bool) error {
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(manifestFile+": "+format, args...)) }
	if !extensionID.MatchString(m.ID) {
		bad("id %q: use 1 to 64 of a to z, 0 to 9, dot, underline and dash, the first a letter or digit", m.ID)
	}
	if !messageID.MatchString(m.Version) {
		bad("version %q: write it as 1.0.0", m.Version)
	}
	if n := utf8.RuneCountInString(m.Name); n < 1 || n > 64 || utf8.RuneCountInString(m.About) > 500 {
		bad("name has 1 to 64 characters, and about at most 500")
	}
	if len(m.Commands) > maxCommands {
		bad("it has %d commands: %d are the most", len(m.Commands), maxCommands)
	}
	for _, name := range slices.Sorted(maps.Keys(m.Commands)) {
		if n := utf8.RuneCountInString(m.Commands[name]); !commandName.MatchString(name) || n < 1 || n > maxText {
			bad("command %q: a name has 1 to 32 of a to z, 0 to 9 and dash, and its text 1 to %d characters", name, maxText)
		}
	}
	for file, kind := range map[string]string{m.Script: ".js", m.Style: ".css"} {
		if file != "" && (!files[file] || path.Ext(file) != kind) {
			bad("%q is no file of the bundle whose name ends with %s", file, kind)
		}
	}
	if len(m.Commands) == 0 && m.Script == "" && m.Style == "" {
		bad("it adds nothing: give commands, a script or a style")
	}
	return errors.Join(errs...)
}

// extensions are those that pages have, as one server sees them.
type extensions struct {
	State string     `json:"state"` // another one when anything has changed
	List  []manifest `json:"list"`  // the enabled ones; Script and Style are where to get them
}

func (s *Server) openExtensions() (err error) {
	// The store has them all: what is here is a copy for the time of this process.
	if s.extensionDir, err = os.MkdirTemp("", "nines-chat-extensions-"); err != nil {
		return fmt.Errorf("there is no place for a temporary folder (%v): set TMPDIR to one that this process may write", settings.Cause(err))
	}
	s.extensions, err = mirror.New(mirror.Config{
		Store: s.files, Cluster: s.node, Dir: s.extensionDir, MaxBundle: maxBundle, MaxSize: maxUnpacked, MaxFiles: maxEntries, Logger: s.log,
	})
	return err
}

// followExtensions has the pages of this server told when the enabled extensions have changed, until ctx ends.
func (s *Server) followExtensions(ctx context.Context) {
	changed := make(chan struct{}, 1)
	defer s.extensions.Notify(changed)()
	for {
		now := s.readExtensions()
		before := s.inPages.Swap(now)
		if before != nil && before.State != now.State {
			// Pages ask within so many milliseconds: not all at once.
			s.tell(ctx, roomsTopic, uuid.NewString(), map[string]any{"type": "extensions", "state": now.State, "within": 100 + s.hub.Stats().Conns})
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (s *Server) readExtensions() *extensions {
	now := extensions{List: []manifest{}}
	state := sha256.New()
	for _, e := range s.extensions.List() {
		if !e.Enabled {
			continue
		}
		text, err := textfile.Read(filepath.Join(e.Path, manifestFile))
		var m manifest
		if err == nil {
			err = json.Unmarshal(text, &m)
		}
		if err != nil {
			s.log.Warn("an extension is left out", "id", e.ID, "error", err)
			continue
		}
		for _, file := range []*string{&m.Script, &m.Style} {
			if *file != "" {
				*file = "/extensions/" + e.ID + "/" + e.SHA256 + "/" + *file
			}
		}
		now.List = append(now.List, m)
		fmt.Fprintln(state, e.ID, e.SHA256)
	}
	now.State = hex.EncodeToString(state.Sum(nil)[:8])
	return &now
}

func (s *Server) listExtensions(w http.ResponseWriter, _ *http.Request, _ store.User) {
	now := s.inPages.Load()
	if now == nil || s.extensions.Stats().LastSync.IsZero() {
		later(w, "this server is starting")
		return
	}
	reply(w, http.StatusOK, now)
}

// extensionFile answers with a file of an enabled extension. Its address has the bundle's sum, so it never has another content.
func (s *Server) extensionFile(w http.ResponseWriter, r *http.Request, _ store.User) {
	e, ok := s.extensions.Get(r.PathValue("id"))
	name := r.PathValue("file")
	if !ok || !e.Enabled || e.SHA256 != r.PathValue("sum") || !fs.ValidPath(name) {
		fail(w, http.StatusNotFound, "there is no such file, or not yet on this server")
		return
	}
	f, err := os.OpenInRoot(e.Path, filepath.FromSlash(name))
	if err == nil {
		defer f.Close()
		var info fs.FileInfo
		if info, err = f.Stat(); err == nil && info.Mode().IsRegular() {
			w.Header().Set("Cache-Control", "private, max-age=31536000, immutable")
			http.ServeContent(newSteady(w, nil), r, name, info.ModTime(), f)
			return
		}
	}
	fail(w, http.StatusNotFound, "there is no such file")
}

// install takes a bundle from an operator and brings it to all servers.
func (s *Server) install(w http.ResponseWriter, r *http.Request) {
	bundle, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBundle))
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		fail(w, http.StatusRequestEntityTooLarge, fmt.Sprintf("the bundle is larger than %d MiB", maxBundle>>20))
		return
	case err != nil:
		fail(w, http.StatusBadRequest, "the bundle did not come in full")
		return
	}
	m, err := readManifest(bundle)
	if err != nil {
		fail(w, http.StatusBadRequest, "this is no extension: "+err.Error())
		return
	}
	e, err := s.extensions.Install(r.Context(), m.ID, m.Version, bytes.NewReader(bundle), nil)
	switch {
	case errors.Is(err, mirror.ErrBundle):
		fail(w, http.StatusBadRequest, err.Error())
		return
	case err != nil:
		s.log.Warn("extension is not installed", "id", m.ID, "version", m.Version, "error", err)
		later(w, err.Error())
		return
	}
	s.log.Info("extension installed", "id", m.ID, "version", m.Version, "enabled", e.Enabled, "client", r.RemoteAddr)
	reply(w, http.StatusOK, installed{e.ID, e.Version, e.Enabled})
}

// installed is an extension as operators see it.
type installed struct {
	ID      string `json:"id"`
	Version string `json:"version"`
	Enabled bool   `json:"enabled"`
}

// extensionFigures are shown on the console.
type extensionFigures struct {
	Extensions []installed
	Failed     int // that this server should have and has not
}

func (s *Server) extensionCard() console.Card {
	const ask = "its ID"
	turn := func(on bool) func(context.Context, string) error {
		return func(ctx context.Context, id string) error {
			return notInstalled(s.extensions.SetEnabled(ctx, id, on), id)
		}
	}
	return console.Of("extensions", func() extensionFigures {
		f := extensionFigures{Extensions: []installed{}, Failed: s.extensions.Stats().Failed}
		for _, e := range s.extensions.List() {
			f.Extensions = append(f.Extensions, installed{e.ID, e.Version, e.Enabled})
		}
		return f
	}, s.extensions.Check,
		console.Action{Name: "enable", Ask: ask, Run: turn(true)},
		console.Action{Name: "disable", Ask: ask, Run: turn(false)},
		console.Action{Name: "remove", Ask: ask, Run: func(ctx context.Context, id string) error { return notInstalled(s.extensions.Remove(ctx, id), id) }})
}

// notInstalled says in a sentence that an extension is not there.
func notInstalled(err error, id string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("no extension %q is installed: `chat extension list` shows those that are", id)
	}
	return err
}
