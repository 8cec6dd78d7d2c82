package drills

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/drills/laws"
	"github.com/nines-go/nines/internal/drills/matrix"
)

var update = flag.Bool("update", false, "merge the results in -out into the published matrix")

const published = "../../docs/reliability"

func TestMatrixIsCurrent(t *testing.T) {
	var names []string
	for _, c := range allCells() {
		names = append(names, c.name())
	}
	results, err := matrix.Merge(published+".json", filepath.Join(*out, current), names)
	require.NoError(t, err)
	picture := results.SVG(layout())
	if *update {
		require.NoError(t, results.Save(published+".json"))
		require.NoError(t, os.WriteFile(published+".svg", picture, 0o644))
		for _, name := range names {
			if broken := results[name].Broken; len(broken) > 0 {
				fmt.Printf("%-40s breaks %s\n", name, strings.Join(broken, ", "))
			}
		}
		fmt.Println(results.Summary())
	}
	stored, err := os.ReadFile(published + ".svg")
	require.NoError(t, err)
	require.True(t, slices.Equal(picture, stored), "the picture is outdated: run make drills-matrix")
}

func layout() matrix.Layout {
	l := matrix.Layout{Parts: laws.Parts()}
	for _, s := range setups {
		l.Setups = append(l.Setups, s.name)
	}
	for _, group := range groupsWithPairs() {
		rows := matrix.Group{Title: group.title}
		for _, e := range group.events {
			rows.Events = append(rows.Events, e.name)
		}
		l.Groups = append(l.Groups, rows)
	}
	return l
}

// A misspelled event would otherwise drop its cell unnoticed.
func TestSetupsNameExistingEvents(t *testing.T) {
	cells := allCells()
	for _, s := range setups {
		for name := range strings.FieldsSeq(s.events) {
			require.True(t, slices.ContainsFunc(cells, func(c cell) bool { return c.name() == s.name+"/"+name }), name)
		}
	}
}
