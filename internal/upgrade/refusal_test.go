package upgrade_test

import "testing"

// A node that the other version wrongly declares dead keeps running. Only the current version can
// take the verdict back.
func TestWrongDeath(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		accuser, accused *version
		outcome          string
	}{{current, release, "rejoined"}, {release, current, "evicted"}} {
		t.Run(c.accuser.name+" accuses", func(t *testing.T) {
			s := newScenario(t)
			accused := s.start(c.accused, "refusal/serve")
			accused.awaitLine("ready")
			accuser := s.start(c.accuser, "refusal/accuse")
			accused.awaitLine(c.outcome)
			accused.wait()
			accuser.wait()
		})
	}
}
