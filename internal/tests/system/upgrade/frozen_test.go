package upgrade_test

import (
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/testrig/frozen"
)

// fourSteps checks a format that has the usual steps.
const fourSteps = "read update reread"

// frozenFormats lists what is frozen. The steps of the fixture are separated by spaces, and have the
// format's prefix unless they contain a slash.
var frozenFormats = []struct {
	name   string
	places func() []place
	write  string // the steps of the release
	check  string // the steps of the working tree
}{
	{"config", inDirectory, "write", fourSteps},

	{"jobs", inDatabases, "write", fourSteps},
	{"schedules", inDatabases, "write", fourSteps},
	{"origins", inDatabases, "write", fourSteps},
	{"rules", inDatabases, "write", fourSteps + " finish"},
	{"batches", inDatabases, "write", fourSteps + " pause resume finish"},

	{"migrations", inDatabases, "write", fourSteps},
	{"receipts", inDatabases, "write", fourSteps},
	{"leases", inDatabases, "abandon", "acquire"},
	{"members", inDatabases, "write", "meet"},
	{"links", inDatabases, "write", "meet"},
	{"shared", inDatabases, "write", fourSteps},
	{"limits", inDatabases, "write", fourSteps},
	{"records", inDatabases, "write", fourSteps},
	{"records-sql", inSQLite, "write", "read"},

	{"outbox", inDatabases, "write", fourSteps + " insert relay"},
	{"outbox-sql", inDatabases, "outbox/write-sql", "outbox/relay-sql"},
	{"markers", inDatabases, "stop crash notice crash", fourSteps},
	{"eventsource", inSQLite, "write", "resume"},
	{"devices", inDatabases, "write", fourSteps},
	{"absences", inDatabases, "write", fourSteps},
	{"places", inDatabases, "write", "resume"},

	{"objects", inFileStores, "write", fourSteps},
	{"objects", inDatabases, "write", fourSteps},
	{"attributes", inFileStores, "write", fourSteps},
	{"attributes", inDatabases, "write", fourSteps},
	{"appends", inDatabases, "write extend", "download require-checksum extend sweep extend require-one-copy download require-checksum"},
	{"copies", inFileStores, "write", "skip change-source change-target repair skip-unread"},
	{"mirror", inFileStores, "write", fourSteps},
}

// firstWriters has the number of the first release that writes a format, for those that were added
// before that release.
var firstWriters = map[string]int{
	"origins": 11, "records": 11, "records-sql": 11, "markers": 11, "absences": 11, "places": 11,
}

// The working tree reads and updates what each release has written.
func TestFrozen(t *testing.T) {
	t.Parallel()
	needCurrent(t)
	releases := countReleases(t)
	for _, format := range frozenFormats {
		if firstWriters[format.name] > releases {
			continue
		}
		inPlaces(t, format.name, format.places(),
			func(s scenario) { s.runSteps(s.old, format.name, format.write) },
			func(s scenario) { s.runSteps(current, format.name, format.check) })
	}
}

// The steps pass with the working tree as their writer, so its data can be frozen after its release.
// A format that is frozen already runs only where it needs no server.
func TestNextReleaseAsWriter(t *testing.T) {
	t.Parallel()
	needCurrent(t)
	next := *current
	next.number = countReleases(t) + 1

	for _, format := range frozenFormats {
		for _, p := range format.places() {
			if firstWriters[format.name] != next.number && p.name != "sqlite" && p.name != "directory" {
				continue
			}
			t.Run(path.Join(format.name, p.name), func(t *testing.T) {
				t.Parallel()
				s, _ := p.open(t, &next)
				s.runSteps(current, format.name, format.write)
				s.runSteps(current, format.name, format.check)
			})
		}
	}
}

// countReleases needs no Git history, unlike previous.
func countReleases(t *testing.T) int {
	out, err := exec.Command(filepath.Join(current.source, "scripts/release-tree"), "count").Output()
	require.NoError(t, err)
	count, err := strconv.Atoi(strings.TrimSpace(string(out)))
	require.NoError(t, err)
	return count
}

// runSteps runs a list of steps from frozenFormats.
func (s scenario) runSteps(v *version, format, steps string) {
	s.t.Helper()
	for step := range strings.FieldsSeq(steps) {
		if !strings.Contains(step, "/") {
			step = format + "/" + step
		}
		s.run(v, step)
	}
}

// inPlaces runs check on each archive of a format in each place. Under scripts/freeze, it first
// saves what write leaves there.
func inPlaces(t *testing.T, format string, places []place, write, check func(scenario)) {
	for _, p := range places {
		folder := path.Join(format, p.folder)
		t.Run(path.Join(format, p.name), func(t *testing.T) {
			t.Parallel()
			if frozen.Requested() && p.name == p.folder {
				s, storage := p.open(t, previous(t))
				write(s)
				storage.Dump(t, s.dir)
				frozen.Save(t, folder, s.old.tree, s.dir)
			}

			frozen.Each(t, folder, func(t *testing.T, a frozen.Archive) {
				// The release is not built. Only its number matters, to the steps that expect its data.
				s, storage := p.open(t, &version{name: a.Name, number: a.Release})
				shiftTimes(t, s.dir, a.Unpack(t, s.dir))
				storage.Load(t, s.dir)
				check(s)
			})
		})
	}
}
