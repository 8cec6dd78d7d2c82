package config

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

func errSetTwice(name string) error {
	return fmt.Errorf("%s is set twice with different values: remove one", name)
}

func errNoUnit(name string) error {
	return fmt.Errorf(`%s has a duration without a unit, which would mean nanoseconds: `+
		`add one, as in "30s" or "500ms"`, name)
}

// normalize converts a value as people write it to the form that is saved and sent to peers, in
// which keys are unique and durations are numbers of nanoseconds. unitless reports that a duration
// was a bare number for which needsUnit holds.
func (s *setting) normalize(value jsonValue) (_ json.RawMessage, unitless bool, err error) {
	n := normalized(value, s.typ, s.name)
	var errs []error
	for _, name := range n.conflicts {
		if s.hasSecret {
			name = "a key of " + s.name
		}
		errs = append(errs, errSetTwice(name))
	}
	if err = errors.Join(errs...); err == nil {
		_, err = s.decode(n.out)
	}
	return n.out, n.unitless, err
}

// needsUnit reports whether a number is unlikely to mean nanoseconds, as 30 and 2592000 are.
func needsUnit(d time.Duration) bool { return d > 0 && d%time.Millisecond != 0 }

// withUnits returns a normalized value of the setting as it is written to the file, where a duration
// is a text if it needs a unit.
func (s *setting) withUnits(raw json.RawMessage) json.RawMessage {
	n := &normalizer{addUnits: true}
	n.walk(parseJSON(raw), s.typ, s.name)
	if !n.unitless {
		return raw
	}
	return n.out
}

// A normalizer holds a normalized value, and the faults that were found in it.
type normalizer struct {
	addUnits  bool
	out       json.RawMessage
	unitless  bool
	conflicts []string // at most maxDetails
	path      []string // the parts of the name of the value that walk is in
}

// normalized normalizes the value of a name with type t. It leaves values of the wrong type for
// decode to report.
func normalized(value jsonValue, t reflect.Type, name string) *normalizer {
	n := new(normalizer)
	n.walk(value, t, shorten(name))
	return n
}

var anyType = reflect.TypeFor[any]()

// walk appends a value to n.out. step is the last part of the value's name.
func (n *normalizer) walk(value jsonValue, t reflect.Type, step string) {
	n.path = append(n.path, step)
	defer func() { n.path = n.path[:len(n.path)-1] }()

	raw := value.raw
	t = indirect(t)
	switch {
	case hasUnmarshaler(t): // The type defines its own format, so the value stays as it is.
	case t == durationType:
		if text, ok := tree(raw).(string); ok {
			if d, err := time.ParseDuration(strings.TrimSpace(text)); err == nil {
				raw = marshal(d)
			}
		} else if ns, _ := strconv.ParseInt(string(raw), 10, 64); needsUnit(time.Duration(ns)) {
			n.unitless = true
			if n.addUnits {
				raw = marshal(time.Duration(ns).String())
			}
		}
	case raw[0] == '[':
		n.walkArray(value, t)
		return
	case value.isObject():
		n.walkObject(value, t)
		return
	}

	if len(n.path) > 1 && (raw[0] == '[' || value.isObject()) {
		raw = marshal(raw) // without white space, like the value around it
	}
	n.out = append(n.out, raw...)
}

func (n *normalizer) walkArray(array jsonValue, t reflect.Type) {
	_, elem := child(t, "")
	n.out = append(n.out, '[')
	for i, e := range array.children {
		if i > 0 {
			n.out = append(n.out, ',')
		}
		n.walk(e, elem, "["+strconv.Itoa(i)+"]")
	}
	n.out = append(n.out, ']')
}

func (n *normalizer) walkObject(object jsonValue, t reflect.Type) {
	fields, conflicts := object.fields(func(key string) string {
		key, _ = child(t, key)
		return key
	})
	for _, key := range conflicts[:min(len(conflicts), maxDetails-len(n.conflicts))] {
		n.conflicts = append(n.conflicts, strings.Join(n.path, "")+"."+shorten(key))
	}

	n.out = append(n.out, '{')
	for i, f := range fields {
		if i > 0 {
			n.out = append(n.out, ',')
		}
		n.out = append(append(n.out, marshal(f.key)...), ':')
		_, elem := child(t, f.key)
		n.walk(f, elem, "."+shorten(f.key))
	}
	n.out = append(n.out, '}')
}

// child returns the canonical name and the type of the element that key selects in a t.
func child(t reflect.Type, key string) (string, reflect.Type) {
	switch t.Kind() {
	case reflect.Map, reflect.Slice, reflect.Array:
		return key, t.Elem()
	case reflect.Struct:
		// As in encoding/json, an exact match of the name is preferred. Otherwise the first field
		// that matches without regard to case is used.
		found := key
		typ := anyType
		for _, f := range slices.Backward(reflect.VisibleFields(t)) {
			name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
			name = cmp.Or(name, f.Name)
			if !f.IsExported() || !strings.EqualFold(name, key) {
				continue
			}

			found = name
			typ = f.Type
			if strings.Contains(options, "string") {
				typ = anyType // a quoted number must stay quoted
			}
			if name == key {
				break
			}
		}
		return found, typ
	}
	return key, anyType
}

func indirect(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}
