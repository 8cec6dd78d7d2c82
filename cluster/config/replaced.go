package config

import (
	"fmt"
	"reflect"
	"strings"
)

// replacements maps the settings in which a new node gave up the value of its own file, although no
// Save is known to have changed them, to a digest of the value that it adopted. The node cannot
// tell a deployed change from an outdated file, so it follows the cluster and Check reports them.
type replacements map[string]string

const replacedRemedy = "save the values that were deployed; " +
	"to keep the cluster's values, put them in the deployed file and save without changes"

// findReplaced returns the replacements of a new node that changes from own to adopted. A file
// without shared settings leaves all of them to the cluster, and any file may omit its secrets.
func (s *Store[T]) findReplaced(own, adopted *state[T]) replacements {
	if len(s.schema.withoutLocal(own.doc).Values) == 0 {
		return nil
	}

	found := replacements{}
	for _, name := range s.changed(own, adopted) {
		key := strings.ToLower(name)
		_, saved := adopted.Changes[key]
		omittedSecret := s.schema.byName[key].hasSecret && own.doc.Values[name] == nil
		if !saved && !omittedSecret {
			found[name] = s.valueDigest(adopted, name)
		}
	}
	return found
}

// stillReplaced returns the replacements in old, which belong to the version since, that remain to
// be reported in st. A change of the setting settles one, and a Save of the whole file settles all.
func (s *Store[T]) stillReplaced(old replacements, since Version, st *state[T]) replacements {
	if st.changes()[wholeFile] > since.Number {
		return nil
	}

	left := replacements{}
	for name, adopted := range old {
		if st.Changes[strings.ToLower(name)] <= since.Number && s.valueDigest(st, name) == adopted {
			left[name] = adopted
		}
	}
	return left
}

// valueDigest returns a digest of a setting's value without its secrets, or "" if there is no such
// setting.
func (s *Store[T]) valueDigest(st *state[T], name string) string {
	set := s.schema.byName[strings.ToLower(name)]
	if set == nil {
		return ""
	}
	return digest(marshal(set.masked(set.of(reflect.ValueOf(st.values).Elem()))))
}

func (r replacements) err() error {
	return fmt.Errorf("config: this node's file was overwritten with the cluster's values of %s",
		strings.Join(sortedKeys(r), ", "))
}
