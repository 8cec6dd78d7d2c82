package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// A node is a JSON value as it was written, with its keys in order and including repeated ones.
type node struct {
	key      string // in the enclosing object
	raw      json.RawMessage
	children []node // the members of an object, or the elements of an array
}

// parseNode splits valid JSON in one pass.
func parseNode(text []byte) node {
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	var next func(key string) node
	next = func(key string) node {
		n := node{key: key}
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
		n.raw = bytes.TrimLeft(text[start:dec.InputOffset()], ",: \t\r\n")
		return n
	}
	return next("")
}

func (n node) isObject() bool { return n.raw[0] == '{' }

// fields returns one member of an object for each key. Unlike encoding/json, it loses nothing when
// a key is repeated: objects are merged, and keys with other values that differ are returned in
// conflicts. Two keys are the same if canonical maps them to the same string.
func (n node) fields(canonical func(string) string) (fields []node, conflicts []string) {
	var names []string
	byName := map[string][]node{}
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
func merge(values []node) (_ node, ok bool) {
	first := values[0]
	if len(values) == 1 || slices.ContainsFunc(values, func(v node) bool { return !v.isObject() }) {
		for i, v := range values[1:] {
			if !v.equal(values[i]) {
				return first, false
			}
		}
		return first, true
	}
	merged := node{key: first.key}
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

// equal reports whether encoding/json would read the same value from both nodes.
func (n node) equal(other node) bool {
	switch {
	case n.raw[0] != other.raw[0]:
		return false
	case n.isObject():
		return maps.EqualFunc(n.lastByKey(), other.lastByKey(), node.equal)
	case n.raw[0] == '[':
		return slices.EqualFunc(n.children, other.children, node.equal)
	}
	return tree(n.raw) == tree(other.raw)
}

func (n node) lastByKey() map[string]node {
	members := map[string]node{}
	for _, member := range n.children {
		members[member.key] = member
	}
	return members
}
