package jobs

import (
	"encoding/json"
	"fmt"
	"unicode/utf8"
)

// Metadata is a set of text keys and values that is stored with a job apart from its arguments,
// such as a trace context or a tenant. It may be up to 64 KiB as JSON. A Metadata is immutable, and
// the zero value is empty.
type Metadata struct {
	json string
	err  error
}

const maxMetadata = 64 << 10

// NewMetadata returns a Metadata with the given entries.
func NewMetadata(entries map[string]string) Metadata { return Metadata{}.With(entries) }

// With returns a copy of m in which the given entries are added or replaced.
func (m Metadata) With(entries map[string]string) Metadata {
	if len(entries) == 0 {
		return m
	}

	all := m.Map()
	if all == nil {
		all = map[string]string{}
	}
	for key, value := range entries {
		all[key] = value
		if !utf8.ValidString(key) || !utf8.ValidString(value) {
			m.err = fmt.Errorf("entry %.128q is not valid UTF-8: encode binary data", key)
		}
	}

	text, _ := json.Marshal(all) // strings always encode
	m.json = string(text)
	return m
}

// Map returns the entries in a new map, or nil if there are none.
func (m Metadata) Map() map[string]string { return decodeMetadata(m.json) }

func (m Metadata) validate() error {
	if len(m.json) > maxMetadata {
		return fmt.Errorf("has %d bytes: use at most %d", len(m.json), maxMetadata)
	}
	return m.err
}

func decodeMetadata(text string) map[string]string {
	if text == "" {
		return nil
	}
	var entries map[string]string
	_ = json.Unmarshal([]byte(text), &entries) // a damaged column must not keep the job from running
	return entries
}

// Metadata returns the entries of EnqueueOptions.Metadata in a new map, or nil if there are none.
func (j *Job[A]) Metadata() map[string]string { return decodeMetadata(j.e.metadata) }
