package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/filestore"
)

// prepare creates the folders of Dir. The first call also loads the saved state and removes the
// leftovers of the previous process.
func (m *Mirror) prepare() error {
	m.prepareMu.Lock()
	defer m.prepareMu.Unlock()
	for _, dir := range []string{stagingDir, versionsDir} {
		if err := os.MkdirAll(filepath.Join(m.cfg.Dir, dir), 0o755); err != nil {
			return err
		}
	}

	if m.swept {
		return nil
	}
	m.swept = true

	m.mu.Lock()
	if !m.loaded {
		m.loadLocked()
	}
	local := maps.Clone(m.local)
	m.mu.Unlock()
	m.sweep(local)
	return nil
}

// desired is the state of one extension according to the store.
type desired struct {
	manifest
	enabled bool
}

// sync makes Dir match the store. It returns an error if the store or Dir fails as a whole. The
// failure of a single extension is recorded in m.failed, for Check.
func (m *Mirror) sync(ctx context.Context) error {
	m.syncMu.Lock()
	defer m.syncMu.Unlock()
	return m.syncLocked(ctx)
}

// syncLocked is sync for a caller that holds syncMu.
func (m *Mirror) syncLocked(ctx context.Context) error {
	err := m.syncAll(ctx)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.stats.Syncs++
	if ctx.Err() != nil {
		return ctx.Err()
	}

	if err != nil {
		m.stats.Failures++
		if m.syncErr == nil {
			m.cfg.Logger.Warn("cannot synchronize extensions", "err", err)
		}
	} else {
		m.stats.LastSync = time.Now()
	}
	m.syncErr = err
	return err
}

// syncAll reads the desired state, updates each extension and commits the result.
func (m *Mirror) syncAll(ctx context.Context) error {
	if err := m.prepare(); err != nil {
		return err
	}

	m.mu.Lock()
	before := maps.Clone(m.local)
	m.mu.Unlock()
	want, failed, err := m.readDesired(ctx)
	if err != nil {
		return err
	}

	after := map[string]Extension{}
	for id, w := range want {
		e, err := m.ensureLocal(ctx, w, before[id])
		if err != nil {
			failed[id] = err
			// The previous version stays in use. It can be disabled, but not enabled.
			if e, ok := before[id]; ok {
				e.Enabled = e.Enabled && w.enabled
				after[id] = e
			}
			continue
		}
		after[id] = e
	}

	// An extension whose state cannot be read stays as it is.
	for id := range failed {
		if e, ok := before[id]; ok && want[id].ID == "" {
			after[id] = e
		}
	}
	return m.commit(before, after, failed)
}

// readDesired lists the store and returns the desired state by ID. It reads only the manifests that
// have changed since the last call. failed holds the extensions whose state cannot be read.
func (m *Mirror) readDesired(ctx context.Context) (want map[string]desired, failed map[string]error, err error) {
	prefix := m.cfg.Prefix + "/"
	versions := map[string]string{} // the Version of each manifest, by ID
	enabled := map[string]bool{}    // the enabled markers, by ID, a slash and the lineage
	want = map[string]desired{}
	failed = map[string]error{}

	for o, err := range m.cfg.Store.List(ctx, prefix, "") {
		if omitted, ok := errors.AsType[*filestore.OmittedError](err); ok && omitted.Files[prefix] == nil {
			for key, cause := range omitted.Files {
				// A stray file does not matter, but an extension that cannot be seen is not
				// removed.
				id, name, _ := strings.Cut(strings.TrimPrefix(key, prefix), "/")
				needed := name == "" || name == manifestName || strings.HasPrefix(name, enabledPrefix)
				if needed && validID.MatchString(id) {
					failed[id] = fmt.Errorf("%q: %w", key, cause)
					delete(versions, id)
				}
			}
			break
		}
		if err != nil {
			return nil, nil, err
		}

		id, name, _ := strings.Cut(strings.TrimPrefix(o.Key, prefix), "/")
		switch {
		case !validID.MatchString(id):
		case name == manifestName:
			versions[id] = o.Version
		case strings.HasPrefix(name, enabledPrefix):
			enabled[id+"/"+strings.TrimPrefix(name, enabledPrefix)] = true
		}
	}

	// Only the manifests that are still listed stay in the cache.
	cache := map[string]cachedManifest{}
	for id, version := range versions {
		c, ok := m.manifests[id]
		if !ok || c.version != version {
			got, o, err := m.readManifest(ctx, id)
			// It was removed after the listing.
			if errors.Is(err, fs.ErrNotExist) && m.isUnlisted(ctx, m.key(id, manifestName)) {
				continue
			}
			if err != nil && ctx.Err() != nil {
				return nil, nil, ctx.Err()
			}
			if err != nil {
				failed[id] = err
				continue
			}
			c = cachedManifest{o.Version, got}
		}

		cache[id] = c
		want[id] = desired{c.manifest, enabled[id+"/"+c.Lineage]}
	}

	m.manifests = cache
	return want, failed, nil
}

// isUnlisted reports whether a listing confirms that key is gone. "Not found" alone may be the
// response of a proxy that has lost its route.
func (m *Mirror) isUnlisted(ctx context.Context, key string) bool {
	for o, err := range m.cfg.Store.List(ctx, key, "") {
		if err != nil || o.Key == key {
			return false
		}
	}
	return true
}

// folderName returns the name of a version's folder in versionsDir.
func folderName(w manifest) string { return w.ID + "@" + w.SHA256[:32] }

// ensureLocal verifies the signature of an extension, fetches its files if they are missing, and
// points its link at them. current is this node's copy, if it has one.
func (m *Mirror) ensureLocal(ctx context.Context, w desired, current Extension) (Extension, error) {
	e := Extension{ID: w.ID, Version: w.Version, SHA256: w.SHA256, Enabled: w.enabled, Installed: w.Installed, Path: filepath.Join(m.versionsPath(), folderName(w.manifest))}
	if err := m.verify(w.ID, w.Version, w.SHA256, w.Signature); err != nil {
		return Extension{}, err
	}

	if fi, err := os.Stat(e.Path); err != nil || !fi.IsDir() {
		if err := m.fetch(ctx, w.manifest, e.Path); err != nil {
			return Extension{}, err
		}
	}

	if current.Path != e.Path || !m.isLinked(e) {
		if err := m.link(e); err != nil {
			return Extension{}, err
		}
	}
	return e, nil
}

// fetch downloads a bundle, verifies its checksum and unpacks it in stagingDir. It then renames the
// folder to target, so that target is never incomplete.
func (m *Mirror) fetch(ctx context.Context, w manifest, target string) (err error) {
	m.count(func(s *Stats) { s.Fetches++ })
	defer func() {
		if err != nil {
			m.count(func(s *Stats) { s.Failures++ })
			m.cfg.Logger.Warn("cannot install extension on this node", "id", w.ID, "version", w.Version, "err", err)
		}
	}()

	r, _, err := m.cfg.Store.Get(ctx, m.key(w.ID, bundleName(w.SHA256)), nil)
	if err != nil {
		return err
	}
	defer r.Close()

	f, sum, _, err := m.spool(ctx, r)
	if err != nil {
		return err
	}
	defer func() {
		_ = f.Close()
		_ = os.Remove(f.Name())
	}()
	if sum != w.SHA256 {
		return fmt.Errorf("%w: its bundle has the SHA-256 %s instead of %s", filestore.ErrCorrupt, sum, w.SHA256)
	}

	staging, err := os.MkdirTemp(filepath.Join(m.cfg.Dir, stagingDir), "unpack-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(staging)
	if err := os.Chmod(staging, 0o755); err != nil {
		return err
	}
	if err := unpack(ctx, f, staging, limits{m.cfg.MaxSize, m.cfg.MaxFiles}); err != nil {
		return err
	}

	if err := os.Rename(staging, target); err != nil {
		return err
	}
	m.cfg.Logger.Info("extension installed", "id", w.ID, "version", w.Version)
	return syncPath(m.versionsPath())
}

// count changes the statistics under the lock.
func (m *Mirror) count(fn func(*Stats)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fn(&m.stats)
}

// syncPath makes the entries of a folder durable.
func syncPath(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// isLinked reports whether the link of an extension points at the folder of e.
func (m *Mirror) isLinked(e Extension) bool {
	target, err := os.Readlink(filepath.Join(m.cfg.Dir, e.ID))
	return err == nil && target == filepath.Join(versionsDir, filepath.Base(e.Path))
}

// link atomically points the symbolic link Dir/ID at the folder of e.
func (m *Mirror) link(e Extension) error {
	name := filepath.Join(m.cfg.Dir, stagingDir, "link-"+e.ID)
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if err := os.Symlink(filepath.Join(versionsDir, filepath.Base(e.Path)), name); err != nil {
		return err
	}
	return errors.Join(os.Rename(name, filepath.Join(m.cfg.Dir, e.ID)), syncPath(m.cfg.Dir))
}

// commit publishes the result of a sync. It removes the links of uninstalled extensions, saves the
// state, notifies the watchers, and deletes the folders that have been out of use for gracePeriod.
func (m *Mirror) commit(before, after map[string]Extension, failed map[string]error) error {
	var errs []error
	for id := range before {
		if _, ok := after[id]; !ok {
			if err := os.Remove(filepath.Join(m.cfg.Dir, id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				errs = append(errs, err)
			}
		}
	}

	changed := !maps.Equal(before, after)
	if changed {
		errs = append(errs, m.saveState(after))
	}

	m.mu.Lock()
	for _, e := range before {
		if after[e.ID].Path != e.Path {
			m.retired[filepath.Base(e.Path)] = time.Now()
		}
	}
	for _, e := range after {
		delete(m.retired, filepath.Base(e.Path))
	}

	var expired []string
	for name, since := range m.retired {
		if time.Since(since) > gracePeriod {
			expired = append(expired, name)
			delete(m.retired, name)
		}
	}

	m.local = after
	m.failed = failed
	if changed {
		m.notifyLocked()
	}
	m.mu.Unlock()

	for _, name := range expired {
		errs = append(errs, os.RemoveAll(filepath.Join(m.versionsPath(), name)))
	}
	return errors.Join(errs...)
}

// saveState atomically replaces stateFile, which the next process loads.
func (m *Mirror) saveState(local map[string]Extension) error {
	list := slices.Collect(maps.Values(local))
	b, err := json.Marshal(list)
	if err != nil {
		return err
	}

	f, err := os.CreateTemp(filepath.Join(m.cfg.Dir, stagingDir), "state-")
	if err != nil {
		return err
	}

	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return os.Rename(f.Name(), filepath.Join(m.cfg.Dir, stateFile))
}

// sweep makes Dir match the saved state after a restart. It removes everything in stagingDir, and
// the version folders and links that the state does not name.
func (m *Mirror) sweep(local map[string]Extension) {
	keep := map[string]bool{}
	for _, e := range local {
		keep[filepath.Base(e.Path)] = true
		// A crash before saveState may have left the link at a version that is removed below.
		if !m.isLinked(e) {
			_ = m.link(e) // The next sync tries again and reports the error.
		}
	}

	each := func(dir string, fn func(name string)) {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return
		}
		for _, e := range entries {
			fn(e.Name())
		}
	}

	each(filepath.Join(m.cfg.Dir, stagingDir), func(name string) { _ = os.RemoveAll(filepath.Join(m.cfg.Dir, stagingDir, name)) })
	each(m.versionsPath(), func(name string) {
		if !keep[name] {
			_ = os.RemoveAll(filepath.Join(m.versionsPath(), name))
		}
	})
	each(m.cfg.Dir, func(name string) {
		if _, ok := local[name]; ok || strings.HasPrefix(name, ".") {
			return
		}
		if fi, err := os.Lstat(filepath.Join(m.cfg.Dir, name)); err == nil && fi.Mode()&fs.ModeSymlink != 0 {
			_ = os.Remove(filepath.Join(m.cfg.Dir, name))
		}
	})
}
