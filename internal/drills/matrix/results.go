// Package matrix stores the results of the drills, and draws them.
package matrix

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A Result is the verdict on one cell. The zero value stands for a cell that has not been judged.
type Result struct {
	Broken []string           `json:"broken,omitempty"` // the names of the violated laws
	Stalls map[string]float64 `json:"stalls,omitempty"` // the longest of each part, in seconds
}

// NewResult rounds the stalls to tenths of a second.
func NewResult(broken []string, stalls map[string]time.Duration) Result {
	r := Result{Broken: broken, Stalls: map[string]float64{}}
	for part, stall := range stalls {
		r.Stalls[part] = math.Round(10*stall.Seconds()) / 10
	}
	return r
}

// Results holds a Result for each cell, by a name of the form setup/event.
type Results map[string]Result

// Merge returns the results of the given cells. It takes each from CELL/result.json in dir if that
// exists, and otherwise from the file that Save has written.
func Merge(file, dir string, cells []string) (Results, error) {
	stored, err := read(file, Results{})
	if err != nil {
		return nil, err
	}
	merged := Results{}
	for _, cell := range cells {
		merged[cell], err = read(filepath.Join(dir, cell, "result.json"), stored[cell])
		if err != nil {
			return nil, err
		}
	}
	return merged, nil
}

func read[T any](file string, ifMissing T) (value T, err error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return ifMissing, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &value)
	}
	if err != nil {
		return value, fmt.Errorf("read %s: %w", file, err)
	}
	return value, nil
}

// Save writes the results as JSON with one cell on each line, so that a diff shows what was
// repeated.
func (r Results) Save(file string) error {
	var lines []string
	for _, cell := range slices.Sorted(maps.Keys(r)) {
		text, err := json.Marshal(r[cell])
		if err != nil {
			return err
		}
		lines = append(lines, fmt.Sprintf("%q: %s", cell, text))
	}
	return os.WriteFile(file, []byte("{\n"+strings.Join(lines, ",\n")+"\n}\n"), 0o644)
}

func (r Result) passed() bool { return len(r.Broken) == 0 && len(r.Stalls) > 0 }

// Summary counts the cells by their verdicts.
func (r Results) Summary() string {
	var passed, failed int
	for _, result := range r {
		if result.passed() {
			passed++
		} else if len(result.Broken) > 0 {
			failed++
		}
	}
	text := fmt.Sprintf("%d of %d cells pass", passed, len(r))
	if missing := len(r) - passed - failed; missing > 0 {
		text += fmt.Sprintf(", and %d (?) lack a result", missing)
	}
	return text
}
