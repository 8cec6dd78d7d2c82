package upgrade_test

import (
	"testing"

	"github.com/nines-go/nines/internal/lab"
)

// Values, secrets and the counts of rate limits outlast the process that wrote them.
func TestSharedState(t *testing.T) {
	all := releases(t)
	if len(all) < 3 { // no release has them, so the working tree reads its own
		onDatabase(t, current, lab.SQLite, readSharedState)
		return
	}
	onEachDatabase(t, all[2:], readSharedState)
}

func readSharedState(s scenario) {
	s.run(s.old, "shared/write")
	s.run(current, "shared/read")
	s.run(s.old, "shared/read")
}
