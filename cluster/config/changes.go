package config

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"
)

// changes maps the lower-case name of each setting that Save has changed to the number of the last
// version that changed it. It lets a node apply only the changes that it has missed.
type changes map[string]uint64

// wholeFile is the key in changes of a version that replaced all shared settings.
const wholeFile = "*"

// history describes how a version came about. It is sent to peers and kept in the version file, so
// its field names must not change.
type history struct {
	Version Version
	Lineage []Version // its ancestors, newest first
	// Changes is nil if it comes from the earlier of the two releases called 0.1.0, whose Save
	// replaces the whole file.
	Changes changes
}

const maxLineage = 64

// changes returns h.Changes. A version without that record counts as a change of the whole file.
func (h history) changes() changes {
	if h.Changes == nil {
		return changes{wholeFile: h.Version.Number}
	}
	return h.Changes
}

// includes reports whether v is h's version or one of its ancestors.
func (h history) includes(v Version) bool { return h.Version == v || slices.Contains(h.Lineage, v) }

// successor returns the history after the process by has changed the named settings.
func (h history) successor(by string, names []string) history {
	line := append([]Version{h.Version}, h.Lineage...)
	next := history{Version{h.Version.Number + 1, by}, line[:min(len(line), maxLineage)], maps.Clone(h.changes())}
	for _, name := range names {
		next.Changes[strings.ToLower(name)] = next.Version.Number
	}
	return next
}

// divergence returns a filter for the settings that either history has changed since their last
// common version. Copying those settings from newer applies the Saves of newer, and undoes the
// Saves of h that lost to them.
func (h history) divergence(newer history) func(name string) bool {
	var common uint64
	if i := slices.IndexFunc(newer.Lineage, h.includes); i >= 0 {
		common = newer.Lineage[i].Number
	}

	var names []string
	for _, c := range []changes{h.changes(), newer.changes()} {
		for name, number := range c {
			if number > common {
				names = append(names, name)
			}
		}
	}

	return func(name string) bool {
		prefix := strings.ToLower(name) + "." // an accepted name can be a whole section
		return slices.ContainsFunc(names, func(changed string) bool {
			return changed == wholeFile || strings.HasPrefix(changed+".", prefix)
		})
	}
}

// overlay returns a document that has the selected names as in top and all others as in d.
func (d *document) overlay(top *document, selected func(name string) bool) *document {
	out := &document{Values: map[string]json.RawMessage{}}
	add := func(from *document, want bool) {
		for name, raw := range from.Values {
			if selected(name) == want {
				out.Values[name] = raw
			}
		}
		for _, e := range from.Extras {
			if selected(strings.Join(e.Path, ".")) == want {
				out.Extras = append(out.Extras, e)
			}
		}
	}

	add(d, false)
	add(top, true)
	return out
}

func (d *document) empty() bool { return len(d.Values)+len(d.Extras) == 0 }

// toCopy returns the names that a Save copies to other nodes, given the settings that it changed. A
// Save that changes nothing copies the whole file.
func (sc *schema) toCopy(changed []string) []string {
	if len(changed) == 0 {
		return []string{wholeFile}
	}
	return slices.DeleteFunc(changed, func(name string) bool { return sc.byName[strings.ToLower(name)].local })
}

// isNew reports whether this node is new to the cluster. It is if it has no version yet, and either
// has no file or has started after the sender of in got that version.
func (s *Store[T]) isNew(now *state[T], in update) bool {
	return now.Version.Number == 0 && (now.doc.blank || in.Age > time.Since(s.initial.at))
}

// settingsToApply returns a filter for the settings that this node copies from a newer version. A
// node copies the changes that it has missed. One that is new to the cluster adopts the other
// settings too, except for the secrets in its own file.
func (s *Store[T]) settingsToApply(now *state[T], in update, isNew bool) func(name string) bool {
	missed := now.divergence(in.history)
	return func(name string) bool {
		set := s.schema.byName[strings.ToLower(name)]
		ownSecret := set != nil && set.hasSecret && now.doc.Values[set.name] != nil
		return missed(name) || (isNew && !ownSecret)
	}
}
