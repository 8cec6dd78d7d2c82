package config

import (
	"context"
	"crypto/sha256"
	"fmt"
	"reflect"
	"time"
)

// Reload reads the configuration file and the files named by _FILE variables again, and applies
// them on this node only; use Save to change every node. If a file is unreadable or invalid, or had
// settings and is now missing or empty, Reload returns an error, the previous values stay in effect
// and Check reports it. The environment variables themselves are not reread.
func (s *Store[T]) Reload(ctx context.Context) error {
	return s.reload(ctx, s.cfg.Path != "")
}

// reload applies the files. Unless force is set, it does nothing if they hold what is in effect.
func (s *Store[T]) reload(ctx context.Context, force bool) error {
	if err := s.lockWrites(ctx); err != nil {
		return err
	}
	defer s.unlockWrites()

	now := s.current.Load()
	st, err := s.reread(now)
	if err == nil && !force && s.sameSource(now, st) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.failure != nil && s.failure.verb == "reload" {
			s.failure = nil // the file was restored
		}
		return nil
	}

	s.counts.reloads.Add(1)
	if err != nil {
		return s.recordFailure("reload", err)
	}
	s.install(st, "reload")
	return nil
}

// reread builds a state from the current contents of the files. It installs nothing.
func (s *Store[T]) reread(now *state[T]) (*state[T], error) {
	env, envErr := s.env.load()
	doc, saved, err := s.read()
	if err := joinSourceErrors(err, envErr); err != nil {
		return nil, err
	}

	// The version never decreases, even if the version file is missing or outdated.
	if now.Version.Compare(saved.Version) > 0 {
		saved.history = now.history
	}

	source := fmt.Sprintf("file %q", s.cfg.Path)
	if s.cfg.Path == "" {
		doc = now.doc
		source = "reload"
	}

	st, err := s.build(doc, env, saved.history)
	if err != nil {
		return nil, fmt.Errorf("config: %s: %w", source, err)
	}
	st.replaced = s.stillReplaced(now.replaced, now.Version, st)
	return st, nil
}

// sameSource reports whether two states were built from equivalent files.
func (s *Store[T]) sameSource(a, b *state[T]) bool {
	return a.Version == b.Version && reflect.DeepEqual(a.env, b.env) &&
		reflect.DeepEqual(tree(s.schema.renderCompact(a.doc)), tree(s.schema.renderCompact(b.doc)))
}

// watchFiles reloads once the files have changed and then stayed the same for one interval. It
// polls their contents, because change notifications miss network file systems and the symbolic
// link swap with which Kubernetes updates a volume.
func (s *Store[T]) watchFiles(ctx context.Context) {
	paths := []string{s.cfg.Path}
	for _, f := range s.env.files {
		paths = append(paths, f.path)
	}

	tick := time.NewTicker(s.cfg.WatchInterval)
	defer tick.Stop()

	previous := ""
	pending := false
	for {
		current := checksum(paths)
		if current != previous {
			pending = true
		} else if pending {
			pending = false
			if err := s.reload(ctx, false); err != nil && ctx.Err() == nil {
				s.log.Error("cannot reload the configuration; the previous values stay in effect", "error", err)
			}
		}
		previous = current

		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// checksum covers the contents of the files and the errors from reading them.
func checksum(paths []string) string {
	h := sha256.New()
	for _, path := range paths {
		text, err := readLimited(path)
		fmt.Fprintf(h, "%d %s %v\n", len(text), text, err)
	}
	return string(h.Sum(nil))
}
