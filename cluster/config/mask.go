package config

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
)

// These placeholders replace a secret in hashes and wherever values are shown.
const (
	secretSet   = "(secret)"
	secretUnset = "(no secret)"
)

// masked returns the value v of the setting as a tree, with placeholders for its secrets.
func (s *setting) masked(v reflect.Value) any {
	if s.secret {
		return secretPlaceholder(v)
	}

	value := tree(marshal(v.Interface()))
	if !s.hasSecret {
		return value
	}
	return mask(value, s.typ)
}

func secretPlaceholder(v reflect.Value) string {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		if v.Len() == 0 {
			return secretUnset
		}
	default:
		if v.IsZero() {
			return secretUnset
		}
	}
	return secretSet
}

// A jsonField is a possible member of the JSON object that encodes a struct.
type jsonField struct {
	name   string
	typ    reflect.Type
	secret bool
}

// jsonFields returns the fields of the struct type t, with those of the structs that it embeds.
func jsonFields(t reflect.Type) []jsonField { return promotedFields(t, false, nil) }

// promotedFields is jsonFields for a struct that is embedded in those of outer. If secret is set,
// all of its fields are secret.
func promotedFields(t reflect.Type, secret bool, outer []reflect.Type) (fields []jsonField) {
	if slices.Contains(outer, t) { // A struct can embed a pointer to itself.
		return nil
	}

	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		options, _ := tagOptions{secret: secret}.with(f.Tag.Get("nines"), "")
		if inner := indirect(f.Type); f.Anonymous && name == "" && inner.Kind() == reflect.Struct {
			fields = append(fields, promotedFields(inner, options.secret, append(outer, t))...)
		}

		// An embedded struct stays in the list, because one with its own encoding may use its name.
		// If one of its fields has that name, a second entry would mask the placeholder.
		name = cmp.Or(name, f.Name)
		if f.Anonymous && slices.ContainsFunc(fields, func(g jsonField) bool { return g.secret && g.name == name }) {
			continue
		}
		fields = append(fields, jsonField{name, f.Type, options.secret})
	}
	return fields
}

// encodesSecret reports whether a value of type t can have a secret field, which may be unexported.
func encodesSecret(t reflect.Type) bool { return hasSecretField(t, map[reflect.Type]bool{}) }

func hasSecretField(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true

	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return hasSecretField(t.Elem(), seen)
	case reflect.Struct:
		return slices.ContainsFunc(jsonFields(t), func(f jsonField) bool { return f.secret || hasSecretField(f.typ, seen) })
	}
	return false
}

// isOpaqueSecret reports whether t has a secret field and its own encoding, in which that field can be
// anywhere. All of such a value is secret.
func isOpaqueSecret(t reflect.Type) bool { return encodesItself(t) && encodesSecret(t) }

// mask replaces the secret fields in v, which is the tree of a value of type t.
func mask(v any, t reflect.Type) any {
	t = indirect(t)
	if v != nil && isOpaqueSecret(t) {
		return secretSet
	}

	switch x := v.(type) {
	case []any:
		if t.Kind() == reflect.Slice || t.Kind() == reflect.Array {
			for i := range x {
				x[i] = mask(x[i], t.Elem())
			}
		}
	case map[string]any:
		switch t.Kind() {
		case reflect.Map:
			for k := range x {
				x[k] = mask(x[k], t.Elem())
			}
		case reflect.Struct:
			maskStruct(x, t)
		}
	}
	return v
}

// maskStruct is mask for the object x, which is the tree of a struct of type t.
func maskStruct(x map[string]any, t reflect.Type) {
	for _, f := range jsonFields(t) {
		value, ok := x[f.name]
		switch {
		case !ok:
		case !f.secret:
			x[f.name] = mask(value, f.typ)
		case isEmpty(value):
			x[f.name] = secretUnset
		default:
			x[f.name] = secretSet
		}
	}
}

func isEmpty(v any) bool {
	switch v := v.(type) {
	case nil:
		return true
	case string:
		return v == ""
	case bool:
		return !v
	case json.Number:
		return v == "0"
	case []any:
		return len(v) == 0
	case map[string]any:
		return len(v) == 0
	}
	return false
}
