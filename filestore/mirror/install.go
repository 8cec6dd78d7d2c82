package mirror

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/outcome"
)

const (
	manifestName    = "manifest.json"
	enabledPrefix   = "enabled-" // followed by the lineage
	maxManifest     = 64 << 10
	publishAttempts = 5
)

// manifest names the installed version of an extension. Writing it to the store is the step that
// installs that version.
type manifest struct {
	ID        string    `json:"id"`
	Version   string    `json:"version"`
	SHA256    string    `json:"sha256"`
	Size      int64     `json:"size"`
	Signature []byte    `json:"signature,omitempty"`
	Installed time.Time `json:"installed"`
	// Lineage is a random ID that upgrades keep and a new installation replaces. The enabled marker
	// includes it, so a marker left by an earlier installation has no effect.
	Lineage string `json:"lineage"`
}

// cachedManifest lets a sync skip reading a manifest that has not changed.
type cachedManifest struct {
	version string // Object.Version of the stored manifest
	manifest
}

// InstallOptions are the options of Install. A nil pointer selects the defaults.
type InstallOptions struct {
	Signature []byte // result of Sign; required if Config.Keys is set

	// IsUpgrade, if set, is called with the version in the store when the extension is installed
	// already. If it returns false, the extension is reinstalled and starts disabled. It may be
	// called more than once. If it is nil, every replacement is an upgrade.
	IsUpgrade func(installed string) bool
}

// Sign returns the signature that Config.Keys requires for a bundle with the SHA-256 checksum sum.
func Sign(key ed25519.PrivateKey, id, version string, sum [sha256.Size]byte) []byte {
	return ed25519.Sign(key, signedMessage(id, version, hex.EncodeToString(sum[:])))
}

// signedMessage returns the bytes that a signature covers. Stored signatures depend on this format.
func signedMessage(id, version, sum string) []byte {
	return fmt.Appendf(nil, "nines extension\n%q\n%q\n%s\n", id, version, sum)
}

// verify returns ErrSignature unless Config.Keys is empty or one of them has signed the bundle.
func (m *Mirror) verify(id, version, sum string, signature []byte) error {
	if len(m.cfg.Keys) == 0 {
		return nil
	}

	for _, key := range m.cfg.Keys {
		if ed25519.Verify(key, signedMessage(id, version, sum), signature) {
			return nil
		}
	}
	return fmt.Errorf("%w of extension %s: none of Config.Keys has signed version %.128q with this content", ErrSignature, id, version)
}

// begin returns an error if the Mirror is closed or id is not valid.
func (m *Mirror) begin(id string) error {
	if m.life.Closed() {
		return ErrClosed
	}
	if !validID.MatchString(id) {
		return fmt.Errorf("mirror: the ID %.128q: use 1 to 64 of a-z, 0-9, dot, underline and hyphen, the first a letter or digit", id)
	}
	return nil
}

// key returns the key in the store of one of an extension's objects.
func (m *Mirror) key(id, name string) string { return m.cfg.Prefix + "/" + id + "/" + name }

// bundleName returns the name of the object that holds the bundle with the checksum sum.
func bundleName(sum string) string { return sum + ".tar.gz" }

// Install installs or upgrades an extension on all nodes. A new extension is disabled, and an
// upgrade keeps the enabled state. An invalid bundle is refused before anything changes. When
// Install returns, the store and this node have the extension; other nodes follow asynchronously.
func (m *Mirror) Install(ctx context.Context, id, version string, bundle io.Reader, opts *InstallOptions) (Extension, error) {
	if err := m.begin(id); err != nil {
		return Extension{}, err
	}
	if len(version) > 128 || strings.ContainsFunc(version, unicode.IsControl) {
		return Extension{}, fmt.Errorf("mirror: the version %.128q: use at most 128 bytes without control characters", version)
	}
	if opts == nil {
		opts = &InstallOptions{}
	}

	if err := m.install(ctx, id, version, bundle, opts); err != nil {
		return Extension{}, fmt.Errorf("mirror: install %s: %w", id, err)
	}

	m.announceChange(ctx)
	if err := m.sync(ctx); err != nil {
		return Extension{}, fmt.Errorf("mirror: install %s: it is in the store but not yet on this node: %w", id, err)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.failed[id]; err != nil {
		return Extension{}, fmt.Errorf("mirror: install %s: it is in the store but not yet on this node: %w", id, err)
	}
	return m.local[id], nil
}

// install validates a bundle by unpacking it once, uploads it, and then publishes its manifest.
func (m *Mirror) install(ctx context.Context, id, version string, bundle io.Reader, opts *InstallOptions) error {
	if err := m.prepare(); err != nil {
		return err
	}

	f, sum, size, err := m.spool(ctx, bundle)
	if err != nil {
		return err
	}
	defer func() {
		_ = f.Close()
		_ = os.Remove(f.Name())
	}()

	if err := m.verify(id, version, sum, opts.Signature); err != nil {
		return err
	}

	trial, err := os.MkdirTemp(filepath.Join(m.cfg.Dir, stagingDir), "trial-")
	if err != nil {
		return err
	}
	err = errors.Join(unpack(ctx, f, trial, limits{m.cfg.MaxSize, m.cfg.MaxFiles}), os.RemoveAll(trial))
	if err != nil {
		return err
	}

	if err := m.upload(ctx, id, f, sum, size); err != nil {
		return err
	}
	next := manifest{ID: id, Version: version, SHA256: sum, Size: size, Signature: opts.Signature, Installed: time.Now().UTC()}
	if err := m.publish(ctx, next, opts.IsUpgrade); err != nil {
		return err
	}

	// A concurrent Remove may have deleted the bundle as part of the previous installation.
	if exists, err := m.cfg.Store.Exists(ctx, m.key(id, bundleName(sum))); err == nil && !exists {
		if err := m.upload(ctx, id, f, sum, size); err != nil {
			return err
		}
	}

	m.removeUnused(ctx, id)
	return nil
}

// upload stores the spooled bundle f under the name of its checksum.
func (m *Mirror) upload(ctx context.Context, id string, f *os.File, sum string, size int64) error {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}

	raw, err := hex.DecodeString(sum)
	if err != nil {
		return err
	}
	_, err = m.cfg.Store.Put(ctx, m.key(id, bundleName(sum)), f, &filestore.PutOptions{Size: size, SHA256: raw, ContentType: "application/gzip"})
	return err
}

// spool copies a bundle of at most Config.MaxBundle bytes to a file in stagingDir, and returns the
// rewound file, its SHA-256 in hex and its size. The caller closes and removes the file.
func (m *Mirror) spool(ctx context.Context, r io.Reader) (f *os.File, sum string, size int64, err error) {
	if f, err = os.CreateTemp(filepath.Join(m.cfg.Dir, stagingDir), "bundle-"); err != nil {
		return nil, "", 0, err
	}

	h := sha256.New()
	size, err = io.Copy(io.MultiWriter(f, h), io.LimitReader(ctxReader{ctx, r}, m.cfg.MaxBundle+1))
	if err == nil && size > m.cfg.MaxBundle {
		err = fmt.Errorf("%w: it has more than %d bytes (Config.MaxBundle)", ErrBundle, m.cfg.MaxBundle)
	}
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}

	if err != nil {
		_ = os.Remove(f.Name())
		return nil, "", 0, errors.Join(err, f.Close())
	}
	return f, hex.EncodeToString(h.Sum(nil)), size, nil
}

// ctxReader checks its context before each Read.
type ctxReader struct {
	ctx context.Context
	r   io.Reader
}

func (r ctxReader) Read(b []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.r.Read(b)
}

// publish writes the manifest, keeping the lineage of the installed version in an upgrade. It
// uses a conditional write if the store has them, and returns ErrConflict after losing
// publishAttempts races.
func (m *Mirror) publish(ctx context.Context, next manifest, isUpgrade func(string) bool) error {
	caps := m.cfg.Store.Capabilities()
	failure := ErrConflict
	for range publishAttempts {
		var opts filestore.PutOptions
		attempted := next.Lineage
		current, o, err := m.readManifest(ctx, next.ID)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			next.Lineage = rand.Text()
			opts.IfAbsent = caps.IfAbsent
		case err != nil:
			return err
		default:
			next.Lineage = current.Lineage
			// An earlier attempt may have written this manifest although it reported an error.
			own := current.Installed.Equal(next.Installed) && current.Lineage == attempted
			if isUpgrade != nil && !own && !isUpgrade(current.Version) {
				next.Lineage = rand.Text()
			}
			if caps.IfMatch {
				opts.IfMatch = o.Version
			}
		}

		b, err := json.Marshal(next)
		if err != nil {
			return err
		}
		opts.ContentType = "application/json"
		_, err = m.cfg.Store.WriteFile(ctx, m.key(next.ID, manifestName), b, &opts)

		// A lost race is repeated. So is a write whose outcome is unknown, and if no later attempt
		// succeeds, that is the error.
		if errors.Is(err, outcome.ErrUnknown) {
			failure = err
		} else if !errors.Is(err, fs.ErrExist) && !errors.Is(err, filestore.ErrPrecondition) {
			return err
		}
	}
	return failure
}

// readManifest returns the manifest of an extension and the object that holds it. The object is
// also returned if the manifest is damaged.
func (m *Mirror) readManifest(ctx context.Context, id string) (manifest, filestore.Object, error) {
	r, o, err := m.cfg.Store.Get(ctx, m.key(id, manifestName), nil)
	if err != nil {
		return manifest{}, o, err
	}
	defer r.Close()

	b, err := io.ReadAll(io.LimitReader(r, maxManifest))
	if err != nil {
		return manifest{}, o, err
	}

	var got manifest
	if err := json.Unmarshal(b, &got); err != nil {
		return manifest{}, o, fmt.Errorf("its manifest is damaged: %w", err)
	}
	if raw, err := hex.DecodeString(got.SHA256); got.ID != id || err != nil || len(raw) != sha256.Size || got.Lineage == "" {
		return manifest{}, o, errors.New("its manifest is damaged")
	}
	return got, o, nil
}

// removeUnused deletes the objects of an extension that its manifest does not refer to. It spares
// those younger than gracePeriod, which may belong to an Install in flight. It ignores errors,
// because the next Install or Remove deletes what is left.
func (m *Mirror) removeUnused(ctx context.Context, id string) {
	current, _, err := m.readManifest(ctx, id)
	if err != nil {
		return
	}

	keep := []string{manifestName, bundleName(current.SHA256), enabledPrefix + current.Lineage}
	for o, err := range m.cfg.Store.List(ctx, m.key(id, ""), "") {
		if err != nil {
			return
		}
		if !slices.Contains(keep, strings.TrimPrefix(o.Key, m.key(id, ""))) && time.Since(o.Modified) > gracePeriod {
			_ = m.cfg.Store.Delete(ctx, o.Key)
		}
	}
}

// Remove uninstalls an extension on all nodes. It returns fs.ErrNotExist if the extension is not
// installed.
func (m *Mirror) Remove(ctx context.Context, id string) error {
	if err := m.begin(id); err != nil {
		return err
	}

	current, o, err := m.readManifest(ctx, id)
	if o.Key != "" { // A damaged manifest is deleted too.
		if err = m.cfg.Store.Delete(ctx, o.Key); errors.Is(err, fs.ErrNotExist) {
			err = nil // The driver may have repeated a request whose response was lost.
		}
	}
	if err != nil {
		return fmt.Errorf("mirror: remove %s: %w", id, err)
	}

	// The extension is already uninstalled; this only frees its objects.
	err = m.removeInstallation(ctx, id, current.Lineage, o.Modified)
	m.announceChange(ctx)
	if err = errors.Join(err, m.sync(ctx)); err != nil {
		return fmt.Errorf("mirror: remove %s: it is removed, but some files remain: %w", id, err)
	}
	return nil
}

// removeInstallation deletes the objects of an installation whose manifest was written at the time
// installed, by the storage's clock. It keeps any manifest, and newer bundles and markers of other
// lineages, because they belong to a concurrent Install.
func (m *Mirror) removeInstallation(ctx context.Context, id, lineage string, installed time.Time) error {
	var errs []error
	for o, err := range m.cfg.Store.List(ctx, m.key(id, ""), "") {
		if err != nil {
			errs = append(errs, err)
			break
		}

		name := strings.TrimPrefix(o.Key, m.key(id, ""))
		mayBeInUse := strings.HasSuffix(name, bundleName("")) ||
			(strings.HasPrefix(name, enabledPrefix) && name != enabledPrefix+lineage)
		if name == manifestName || (mayBeInUse && o.Modified.After(installed)) {
			continue
		}

		// An object that is reported missing counts as deleted only if a listing confirms that.
		if err := m.cfg.Store.Delete(ctx, o.Key); !errors.Is(err, fs.ErrNotExist) || !m.isUnlisted(ctx, o.Key) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// SetEnabled enables or disables an extension on all nodes. It returns fs.ErrNotExist if the
// extension is not installed.
func (m *Mirror) SetEnabled(ctx context.Context, id string, enabled bool) error {
	if err := m.begin(id); err != nil {
		return err
	}

	current, _, err := m.readManifest(ctx, id)
	if err == nil {
		key := m.key(id, enabledPrefix+current.Lineage)
		if enabled {
			_, err = m.cfg.Store.WriteFile(ctx, key, nil, nil)
		} else if err = m.cfg.Store.Delete(ctx, key); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("mirror: set %s to enabled=%v: %w", id, enabled, err)
	}

	m.announceChange(ctx)
	return m.sync(ctx)
}
