package upgrade_test

import (
	"path"
	"strings"
	"testing"

	"github.com/nines-go/nines/internal/upgrade/frozen"
)

// fourSteps checks a format that has the usual steps.
const fourSteps = "read update reread"

// frozenFormats lists what is frozen. The steps of the fixture are separated by spaces, and have the
// format's prefix unless they contain a slash.
var frozenFormats = []struct {
	name   string
	since  int
	places func() []place
	write  string // the steps of the release
	check  string // the steps of the working tree
}{
	{"config", 1, inDirectory, "write", fourSteps},

	{"jobs", 1, inDatabases, "write", fourSteps},
	{"schedules", 1, inDatabases, "write", fourSteps},
	{"rules", 2, inDatabases, "write", fourSteps + " finish"},
	{"batches", 3, inDatabases, "write", fourSteps + " pause resume finish"},

	{"migrations", 1, inDatabases, "write", fourSteps},
	{"receipts", 1, inDatabases, "write", fourSteps},
	{"leases", 1, inDatabases, "abandon", "acquire"},
	{"members", 1, inDatabases, "write", "meet"},
	{"links", 3, inDatabases, "write", "meet"},
	{"shared", 3, inDatabases, "write", fourSteps},
	{"limits", 3, inDatabases, "write", fourSteps},

	{"outbox", 2, inDatabases, "write", fourSteps + " insert relay"},
	{"outbox-sql", 3, inDatabases, "outbox/write-sql", "outbox/relay-sql"},
	{"eventsource", 2, inSQLite, "write", "resume"},
	{"devices", 3, inDatabases, "write", fourSteps},

	{"objects", 1, inFileStores, "write", fourSteps},
	{"objects", 4, inDatabases, "write", fourSteps},
	{"attributes", 2, inFileStores, "write", fourSteps},
	{"attributes", 4, inDatabases, "write", fourSteps},
	{"appends", 4, inDatabases, "write extend", "download-at-once extend sweep extend require-one-copy download-at-once"},
	{"copies", 1, inFileStores, "write", "skip change-source change-target repair skip-unread"},
	{"mirror", 1, inFileStores, "write", fourSteps},
}

// The working tree reads and updates what each release has written.
func TestFrozen(t *testing.T) {
	t.Parallel()
	needCurrent(t)
	for _, format := range frozenFormats {
		run := func(s scenario, v *version, steps string) {
			for step := range strings.FieldsSeq(steps) {
				if !strings.Contains(step, "/") {
					step = format.name + "/" + step
				}
				s.run(v, step)
			}
		}

		inPlaces(t, format.name, format.since, format.places(),
			func(s scenario) { run(s, s.old, format.write) },
			func(s scenario) { run(s, current, format.check) })
	}
}

// inPlaces runs check on each archive of a format in each place. Under scripts/freeze, it first
// saves what write leaves there.
func inPlaces(t *testing.T, format string, first int, places []place, write, check func(scenario)) {
	for _, p := range places {
		folder := path.Join(format, p.folder)
		t.Run(path.Join(format, p.name), func(t *testing.T) {
			t.Parallel()
			if frozen.Requested() && p.name == p.folder {
				for _, old := range since(t, first) {
					t.Run("freeze "+old.name, func(t *testing.T) {
						s, storage := p.open(t, old)
						write(s)
						storage.Dump(t, s.dir)
						frozen.Save(t, folder, old.tree, s.dir)
					})
				}
				return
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
