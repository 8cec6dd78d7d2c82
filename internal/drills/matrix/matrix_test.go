package matrix_test

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/drills/matrix"
)

var (
	passed = matrix.Result{Stalls: map[string]float64{"jobs": 1.5}}
	failed = matrix.Result{Broken: []string{"back", "honest"}, Stalls: map[string]float64{"jobs": 31}}
)

func TestRepeatedCellReplacesOnlyItsOwnResult(t *testing.T) {
	dir := t.TempDir()
	stored, repeated := filepath.Join(dir, "stored.json"), filepath.Join(dir, "a/kill/result.json")
	require.NoError(t, matrix.Results{"a/kill": failed, "b/kill": failed, "removed/kill": passed}.Save(stored))
	require.NoError(t, os.MkdirAll(filepath.Dir(repeated), 0o755))
	require.NoError(t, os.WriteFile(repeated, []byte(`{"stalls":{"jobs":1.5}}`), 0o644))
	merged, err := matrix.Merge(stored, dir, []string{"a/kill", "b/kill", "new/kill"})
	require.NoError(t, err)
	require.Equal(t, matrix.Results{"a/kill": passed, "b/kill": failed, "new/kill": {}}, merged)

	require.NoError(t, os.WriteFile(repeated, []byte("{"), 0o644))
	_, err = matrix.Merge(stored, dir, []string{"a/kill"})
	require.ErrorContains(t, err, repeated)
}

func TestPictureShowsVerdictsAndTheLongestStall(t *testing.T) {
	svg := matrix.Results{"a/kill": passed, "b/kill": failed, "c/kill": {}}.SVG(matrix.Layout{
		Setups: []string{"a", "b", "c", "unconcerned"}, Parts: []string{"jobs"},
		Groups: []matrix.Group{{Title: "<Nodes>", Events: []string{"kill"}}},
	})
	var picture struct {
		Labels []string `xml:"text"`
		Boxes  []string `xml:"g>text"`
	}
	require.NoError(t, xml.Unmarshal(svg, &picture))
	require.Equal(t, []string{"✓", "BH", "?", "31"}, picture.Boxes[:4])
	require.Equal(t, "1 of 3 cells pass, and 1 (?) lack a result", picture.Labels[0])
}
