package config

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// schema describes the settings of the configuration type T, as found by reflection.
type schema struct {
	root     *group
	settings []*setting // in the order of T
	sections []string   // names of the fields of T
	byName   map[string]*setting
	byEnv    map[string]*setting
}

// group is a struct whose fields are settings or further groups. A section is a group directly in
// T.
type group struct {
	name    string // "" for T itself
	path    string // "Section.Part"
	local   bool
	lenient bool
	fields  []groupField
}

// groupField is a field of a group. Exactly one of group and setting is set.
type groupField struct {
	name    string
	group   *group
	setting *setting
}

// setting is one value that the file or the environment may set.
type setting struct {
	name    string // "SqlSettings.DataSource"
	section string
	env     string
	index   []int // of its field in T, for reflect.Value.FieldByIndex
	typ     reflect.Type
	tagOptions
	hasSecret bool // the setting, or a field inside it, is secret
}

// tagOptions are the options of a `nines` struct tag. Nested fields inherit them.
type tagOptions struct{ secret, local, restart, omitzero, lenient bool }

// with returns m with the options of a tag added. where names the field in an error.
func (m tagOptions) with(tag, where string) (tagOptions, error) {
	for word := range strings.SplitSeq(tag, ",") {
		switch word = strings.TrimSpace(word); word {
		case "":
		case "secret":
			m.secret = true
		case "local":
			m.local = true
		case "restart":
			m.restart = true
		case "live":
			m.restart = false
		case "omitzero":
			m.omitzero = true
		case "lenient":
			m.lenient = true
		default:
			return m, fmt.Errorf("config: the tag nines:%q of %s has the word %q; use secret, local, restart, live, omitzero, lenient", tag, where, word)
		}
	}
	return m, nil
}

func newSchema(t reflect.Type, prefix string) (*schema, error) {
	sc := &schema{byName: map[string]*setting{}, byEnv: map[string]*setting{}}
	if t.Kind() != reflect.Struct {
		return nil, fmt.Errorf("config: %s is not a struct; declare one with a field for each section", t)
	}

	var errs []error
	sc.root = sc.walk(t, nil, "", "", tagOptions{}, prefix, &errs)
	for _, m := range sc.root.fields {
		sc.sections = append(sc.sections, m.name)
	}
	return sc, errors.Join(errs...)
}

// walk returns the group for the struct type t, and adds its settings to sc. index and path locate
// the struct in T, above has the options that its fields inherit, and prefix is Config.EnvPrefix.
func (sc *schema) walk(t reflect.Type, index []int, path, section string, above tagOptions, prefix string, errs *[]error) *group {
	g := &group{path: path, local: above.local, lenient: above.lenient}
	if i := strings.LastIndexByte(path, '.'); path != "" {
		g.name = path[i+1:]
	}

	for f := range t.Fields() {
		if !f.IsExported() {
			continue
		}

		at := append(append([]int(nil), index...), f.Index...)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "-" && options == "" {
			continue
		}
		if f.Anonymous && name == "" && isGroup(f.Type) { // flatten it, as encoding/json does
			m, err := above.with(f.Tag.Get("nines"), strings.TrimPrefix(path+"."+f.Name, "."))
			if err != nil {
				*errs = append(*errs, err)
			}
			g.fields = append(g.fields, sc.walk(f.Type, at, path, section, m, prefix, errs).fields...)
			continue
		}

		if name == "" {
			name = f.Name
		}
		full := strings.TrimPrefix(path+"."+name, ".")
		m, err := above.with(f.Tag.Get("nines"), full)
		if err != nil {
			*errs = append(*errs, err)
		}

		in := section
		if in == "" {
			in = name
		}

		if isGroup(f.Type) {
			sub := sc.walk(f.Type, at, full, in, m, prefix, errs)
			g.fields = append(g.fields, groupField{name: name, group: sub})
			continue
		}

		s := &setting{name: full, section: in, index: at, typ: f.Type, tagOptions: m, hasSecret: m.secret || encodesSecret(f.Type)}
		if prefix != "" {
			s.env = prefix + strings.ToUpper(strings.ReplaceAll(full, ".", "_"))
			if other := sc.byEnv[s.env]; other != nil {
				*errs = append(*errs, fmt.Errorf("config: %s and %s have the same environment variable %s; rename one", other.name, s.name, s.env))
			}
			sc.byEnv[s.env] = s
		}

		if other := sc.byName[strings.ToLower(full)]; other != nil {
			*errs = append(*errs, fmt.Errorf("config: %s and %s differ only in case; rename one", other.name, s.name))
		}
		switch f.Type.Kind() {
		case reflect.Func, reflect.Chan, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
			*errs = append(*errs, fmt.Errorf("config: %s is a %s, which JSON cannot hold; exclude it with json:\"-\"", full, f.Type))
		}

		sc.byName[strings.ToLower(full)] = s
		sc.settings = append(sc.settings, s)
		g.fields = append(g.fields, groupField{name: name, setting: s})
	}
	return g
}

var (
	jsonMarshaler   = reflect.TypeFor[json.Marshaler]()
	textMarshaler   = reflect.TypeFor[encoding.TextMarshaler]()
	jsonUnmarshaler = reflect.TypeFor[json.Unmarshaler]()
	textUnmarshaler = reflect.TypeFor[encoding.TextUnmarshaler]()
)

// isGroup reports whether the fields of t are separate settings.
func isGroup(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && !hasUnmarshaler(t)
}

// hasUnmarshaler reports whether t defines its own JSON or text encoding.
func hasUnmarshaler(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(jsonUnmarshaler) || p.Implements(textUnmarshaler)
}

// encodesItself reports whether t has a method that encodes or decodes it.
func encodesItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return hasUnmarshaler(t) || p.Implements(jsonMarshaler) || p.Implements(textMarshaler)
}

// of returns the setting's field in v, which is a value of the configuration type.
func (s *setting) of(v reflect.Value) reflect.Value { return v.FieldByIndex(s.index) }

// find returns the field called name. It prefers an exact match, and otherwise ignores case.
func (g *group) find(name string) (groupField, bool) {
	for _, m := range g.fields {
		if m.name == name {
			return m, true
		}
	}
	for _, m := range g.fields {
		if strings.EqualFold(m.name, name) {
			return m, true
		}
	}
	return groupField{}, false
}

func (g *group) names() []string {
	names := make([]string, len(g.fields))
	for i, m := range g.fields {
		names[i] = m.name
	}
	return names
}

// has reports whether path names a setting or a group of settings.
func (sc *schema) has(path []string) bool {
	prefix := strings.ToLower(strings.Join(path, ".")) + "."
	return slices.ContainsFunc(sc.settings, func(s *setting) bool {
		return strings.HasPrefix(strings.ToLower(s.name)+".", prefix)
	})
}
