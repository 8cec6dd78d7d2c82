package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// A jsonValue is a JSON value as it was written, with its keys in order and including repeated
// ones.
type jsonValue struct {
	key      string // in the enclosing object
	raw      json.RawMessage
	children []jsonValue // the members of an object, or the elements of an array
}

// parseJSON splits valid JSON into its values, in one pass over the text.
func parseJSON(text []byte) jsonValue {
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()

	var next func(key string) jsonValue
	next = func(key string) jsonValue {
		n := jsonValue{key: key}
		start := dec.InputOffset()
		token, _ := dec.Token()
		if bracket, ok := token.(json.Delim); ok {
			for dec.More() {
				var key string
				if bracket == '{' {
					token, _ := dec.Token()
					key, _ = token.(string)
				}
				n.children = append(n.children, next(key))
			}
			_, _ = dec.Token() // the closing bracket
		}

		// The decoder's offset precedes the separator and the white space before the value.
		n.raw = bytes.TrimLeft(text[start:dec.InputOffset()], ",: \t\r\n")
		return n
	}
	return next("")
}

func (n jsonValue) isObject() bool { return n.raw[0] == '{' }

// fields returns one member of an object for each key. Unlike encoding/json, it loses nothing when
// a key is repeated: objects are merged, and keys with other values that differ are returned in
// conflicts. Two keys are the same if canonical maps them to the same string.
func (n jsonValue) fields(canonical func(string) string) (fields []jsonValue, conflicts []string) {
	var names []string
	byName := map[string][]jsonValue{}
	for _, member := range n.children {
		name := canonical(member.key)
		if byName[name] == nil {
			names = append(names, name)
		}
		byName[name] = append(byName[name], member)
	}

	for _, name := range names {
		field, ok := merge(byName[name])
		fields = append(fields, field)
		if !ok {
			conflicts = append(conflicts, name)
		}
	}
	return fields, conflicts
}

// merge combines the values of one key. If they conflict, it returns the first and false.
func merge(values []jsonValue) (_ jsonValue, ok bool) {
	first := values[0]
	if len(values) == 1 || slices.ContainsFunc(values, func(v jsonValue) bool { return !v.isObject() }) {
		for i, v := range values[1:] {
			if !v.equal(values[i]) {
				return first, false
			}
		}
		return first, true
	}

	merged := jsonValue{key: first.key}
	var members [][]byte
	for _, v := range values {
		if len(v.children) > 0 {
			merged.children = append(merged.children, v.children...)
			members = append(members, bytes.TrimSpace(v.raw[1:len(v.raw)-1]))
		}
	}
	merged.raw = fmt.Appendf(nil, "{%s}", bytes.Join(members, []byte(",")))
	return merged, true
}

// equal reports whether encoding/json would read the same from both values.
func (n jsonValue) equal(other jsonValue) bool {
	switch {
	case n.raw[0] != other.raw[0]:
		return false
	case n.isObject():
		return maps.EqualFunc(n.lastByKey(), other.lastByKey(), jsonValue.equal)
	case n.raw[0] == '[':
		return slices.EqualFunc(n.children, other.children, jsonValue.equal)
	}
	return tree(n.raw) == tree(other.raw)
}

func (n jsonValue) lastByKey() map[string]jsonValue {
	members := map[string]jsonValue{}
	for _, member := range n.children {
		members[member.key] = member
	}
	return members
}
