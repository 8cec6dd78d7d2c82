package drills

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

var proof = flag.Bool("proof", false, "run the cells that must find the known faults of a release")

// faultyRelease is 0.1.3.
const faultyRelease = "c5f36152"

// knownFaults were found in faultyRelease by other means. Each has a pattern for its violation.
var knownFaults = []struct{ fault, cell, violation string }{
	{"a leader that stalls behind its fence is not replaced", "mysql/cut-in-fence", `^back: .* leader on any node`},
	{"a dump uses up the server's connections", "mysql/dump", `^guest: .* sessions`},
	{"a stall beside a full pool stops the heartbeats", "pgx/full-pool+stall-4s", `^back: .* (leader|publish|proxy) on`},
	{"silent connections stop the jobs", "pq/silence", `^back: .* (jobs|schedule) on`},
	{"TryLock fails on a closed connection", "pq/idle-timeout", `^guest: .* trylock .* bad connection`},
	{"a busy pooler ends healthy work", "two-pgbouncers/full-pooler", `^guest: .* (statement|transaction) on`},
	{"a reader that cannot write loses its download", "sqlite/export", `^guest: .* export on`},
	{"a worker takes the web nodes out of rotation", "pgx/service-down", `^honest: .* unready`},
}

// The drills are worth only as much as they find. Run this after a change to the program or a law.
func TestKnownFaultsAreFound(t *testing.T) {
	if !*proof {
		t.Skip("make drills-proof runs this")
	}
	b, cells := &builder{dir: t.TempDir()}, allCells()
	for _, known := range knownFaults {
		t.Run(known.cell, func(t *testing.T) {
			t.Parallel()
			o := cells[slices.IndexFunc(cells, func(c cell) bool { return c.name() == known.cell })].run(t, b, faultyRelease)
			require.NotNil(t, o.history, o.summary())
			want := regexp.MustCompile(known.violation)
			for _, v := range o.violations {
				if want.MatchString(v.String()) {
					fmt.Printf("%s found that %s\n\t%v\n", known.cell, known.fault, v)
					return
				}
			}
			t.Errorf("the cell has not found that %s\n%s", known.fault, o.report())
		})
	}
}
