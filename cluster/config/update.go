package config

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"
)

// update carries a version to a peer. Its field names, and those of history and document, are a
// wire format. Document holds all shared settings, because the sender does not know which changes
// the peer has missed.
type update struct {
	history
	Document *document     `json:",omitempty"`
	Age      time.Duration `json:",omitempty"` // how long the sender has had this version
}

// withoutLocal returns the part of d that is shared with other nodes.
func (sc *schema) withoutLocal(d *document) *document {
	out := &document{Values: map[string]json.RawMessage{}}
	for name, raw := range d.Values {
		if !sc.byName[strings.ToLower(name)].local {
			out.Values[name] = raw
		}
	}
	for _, e := range d.Extras {
		if !sc.isLocal(e.Path) {
			out.Extras = append(out.Extras, e)
		}
	}
	return out
}

// isLocal reports whether the accepted name at path is inside a local group.
func (sc *schema) isLocal(path []string) bool {
	g := sc.root
	for _, name := range path {
		m, ok := g.find(name)
		if !ok || m.group == nil {
			return g.local
		}
		g = m.group
	}
	return g.local
}

// mergeLocal returns the shared settings of a peer's document d together with the local settings of
// this node's document own. It reports the names and values in d that this program cannot accept.
func (s *Store[T]) mergeLocal(own, d *document) (*document, error) {
	if err := d.checkDepth(); err != nil {
		return nil, err
	}

	out := &document{Values: map[string]json.RawMessage{}}
	var errs []error
	accept := accepts(s.cfg.Accept)
	for _, name := range sortedKeys(d.Values) {
		switch set := s.schema.byName[strings.ToLower(name)]; {
		case set == nil && accept.ok(name):
			out.Extras = append(out.Extras, extra{strings.Split(name, "."), d.Values[name]})
		case set == nil:
			errs = append(errs, fmt.Errorf("setting %s is not known to this version of the program", name))
		case !set.local:
			if _, err := set.decode(d.Values[name]); err != nil {
				errs = append(errs, err)
			}
			out.Values[set.name] = d.Values[name]
		}
	}

	// A name that the sender only accepted may be a setting in this version of the program.
	extras := &document{Values: map[string]json.RawMessage{}}
	for _, e := range d.Extras {
		switch name := strings.Join(e.Path, "."); {
		case s.schema.has(e.Path):
			s.schema.parseGroup(extras, s.schema.root, nil, parseJSON(e.file()), accept, &errs)
		case accept.ok(name):
			extras.Extras = append(extras.Extras, e)
		default:
			errs = append(errs, fmt.Errorf("setting %s is not known to this version of the program", name))
		}
	}
	extras = s.schema.withoutLocal(extras)
	maps.Copy(out.Values, extras.Values)
	out.Extras = append(out.Extras, extras.Extras...)

	// The local settings are this node's own, whatever the peer has sent.
	for name, raw := range own.Values {
		if s.schema.byName[strings.ToLower(name)].local {
			out.Values[name] = raw
		}
	}
	for _, e := range own.Extras {
		if s.schema.isLocal(e.Path) {
			out.Extras = append(out.Extras, e)
		}
	}
	return out, errors.Join(errs...)
}

// stateAfter returns the state that applying in would produce, or why this node must refuse it.
func (s *Store[T]) stateAfter(now *state[T], in update) (*state[T], error) {
	if s.readOnly(now) {
		return nil, fmt.Errorf("%w", ErrReadOnly)
	}
	if in.Document == nil {
		return nil, errors.New("config: the response has no configuration")
	}

	// Only the selected settings are taken from the peer and checked. All others stay as they are
	// in this node's file.
	isNew := s.isNew(now, in)
	selected := s.settingsToApply(now, in, isNew)
	doc, err := s.mergeLocal(now.doc, new(document).overlay(in.Document, selected))
	if err != nil {
		return nil, err
	}
	st, err := s.build(now.doc.overlay(doc, selected), now.env, in.history)
	if err != nil {
		return nil, err
	}

	if isNew {
		st.replaced = s.findReplaced(now, st)
	} else {
		st.replaced = s.stillReplaced(now.replaced, now.Version, st)
	}
	return st, nil
}

// applyUpdate writes and installs a peer's version if it is newer than the current one. It returns
// the version that is in effect afterwards.
func (s *Store[T]) applyUpdate(ctx context.Context, from string, in update) (Version, error) {
	if err := s.lockWrites(ctx); err != nil {
		return Version{}, err
	}
	defer s.unlockWrites()

	now := s.current.Load()
	if in.Version.Compare(now.Version) <= 0 {
		return now.Version, nil
	}

	st, err := s.stateAfter(now, in)
	if err == nil {
		err = s.write(st)
	}
	if err != nil {
		return now.Version, s.recordFailure("take version "+in.Version.String()+" of "+from, err)
	}

	s.counts.taken.Add(1)
	if now.Version.Number > 0 && !st.includes(now.Version) {
		s.log.Warn("a concurrent save on another node replaced the settings saved here", "version", now.Version.Number, "settings", s.changed(now, st))
	}
	if now.Version.Number == 0 && len(st.replaced) > 0 {
		s.log.Warn("the cluster's values replaced settings in this node's file that no save is known to have changed",
			"settings", sortedKeys(st.replaced), "remedy", replacedRemedy)
	}
	s.install(st, "saved on "+from)
	return st.Version, nil
}
