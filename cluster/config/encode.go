package config

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"reflect"
	"strings"
)

// marshal encodes v as JSON without HTML escapes or a final newline. If that fails, the result is
// the error's text as a JSON string.
func marshal(v any) json.RawMessage {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return json.RawMessage(`"` + strings.Map(func(r rune) rune {
			if r < ' ' || r == '"' || r == '\\' {
				return ' '
			}
			return r
		}, err.Error()) + `"`)
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}

// tree decodes JSON into maps, slices and json.Numbers. Encoding the result sorts the keys, which
// gives the canonical form.
func tree(raw json.RawMessage) any {
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber()
	var v any
	_ = dec.Decode(&v)
	return v
}

// fingerprint is the form in which nodes compare their effective values.
type fingerprint struct {
	hash     string            // the hexadecimal hash of all shared settings
	sections map[string]string // the same for each section with shared settings
	secrets  map[string][]byte // canonical JSON of the settings with secrets, by section
}

// fingerprint computes the SHA-256 of the canonical JSON of v, which has sorted keys and no white
// space. Local settings are left out, and secrets are replaced by placeholders.
func (sc *schema) fingerprint(v reflect.Value) fingerprint {
	p := fingerprint{sections: map[string]string{}, secrets: map[string][]byte{}}
	all := map[string]any{}
	hidden := map[string]map[string]any{} // the settings with secrets, unmasked, by section
	for _, s := range sc.settings {
		if s.local || s.omitted(v) {
			continue
		}

		section, _ := all[s.section].(map[string]any)
		if section == nil {
			section = map[string]any{}
			all[s.section] = section
		}
		section[s.name] = s.masked(s.of(v))

		if s.hasSecret {
			if hidden[s.section] == nil {
				hidden[s.section] = map[string]any{}
			}
			hidden[s.section][s.name] = tree(s.comparable(s.of(v)))
		}
	}

	for name, section := range all {
		p.sections[name] = digest(marshal(section))
	}
	for name, section := range hidden {
		p.secrets[name] = marshal(section)
	}
	p.hash = digest(marshal(all))
	return p
}

// omitted reports whether the option omitzero keeps the setting's value in v out of the hash.
func (s *setting) omitted(v reflect.Value) bool {
	return s.omitzero && (s.of(v).IsZero() || s.unused(v))
}

// unused reports whether the setting, or a section around it, says that it has no effect.
func (s *setting) unused(v reflect.Value) bool {
	for _, i := range s.index {
		v = v.Field(i)
		if !v.CanInterface() || (v.Kind() == reflect.Pointer && v.IsNil()) {
			continue
		}
		if u, ok := v.Interface().(interface{ Unused() bool }); ok && u.Unused() {
			return true
		}
	}
	return false
}

func digest(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

const indent = "  "

// render returns the text of the file for d. It leaves out the indentation if that would make the
// file too large to be read again.
func (sc *schema) render(d *document) []byte {
	text := sc.renderCompact(d)
	var out bytes.Buffer
	if json.Indent(&out, text, "", indent) == nil && out.Len() < maxFileSize {
		text = out.Bytes()
	}
	return append(text, '\n')
}

// renderCompact returns d as JSON. Each group lists the settings that d sets in the order of T, and
// then its accepted names.
func (sc *schema) renderCompact(d *document) []byte {
	var b bytes.Buffer
	sc.renderGroup(&b, sc.root, nil, d)
	return b.Bytes()
}

func (sc *schema) renderGroup(b *bytes.Buffer, g *group, path []string, d *document) {
	b.WriteByte('{')
	first := true
	put := func(name string, value []byte) {
		if !first {
			b.WriteByte(',')
		}
		first = false
		b.Write(marshal(name))
		b.WriteByte(':')
		b.Write(value)
	}

	for _, m := range g.fields {
		if m.setting != nil {
			if raw, ok := d.Values[m.setting.name]; ok {
				put(m.name, m.setting.withUnits(raw))
			}
			continue
		}

		here := append(append([]string(nil), path...), m.name)
		if sc.sets(d, m.group, here) {
			var sub bytes.Buffer
			sc.renderGroup(&sub, m.group, here, d)
			put(m.name, sub.Bytes())
		}
	}

	for _, e := range d.Extras {
		if len(e.Path) == len(path)+1 && equalFold(e.Path[:len(path)], path) && !d.replaces(e) {
			put(e.Path[len(path)], e.Value)
		}
	}
	b.WriteByte('}')
}

// sets reports whether d has a setting or an accepted name inside group g.
func (sc *schema) sets(d *document, g *group, path []string) bool {
	for name := range d.Values {
		if strings.HasPrefix(name, g.path+".") {
			return true
		}
	}
	for _, e := range d.Extras {
		if len(e.Path) > len(path) && equalFold(e.Path[:len(path)], path) {
			return true
		}
	}
	return false
}

func equalFold(a, b []string) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if !strings.EqualFold(a[i], b[i]) {
			return false
		}
	}
	return true
}
