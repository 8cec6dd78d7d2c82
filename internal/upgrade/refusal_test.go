package upgrade_test

import "testing"

// A node that the other version wrongly declares dead keeps running. Only the first release cannot
// take the verdict back.
func TestWrongDeath(t *testing.T) {
	t.Parallel()
	withPeers(t, releases(t), func(t *testing.T, old *version) {
		for _, order := range bothDirections(old) {
			t.Run(order.first.name+" accuses", func(t *testing.T) {
				s, outcome := newScenario(t, old), "rejoined"
				if order.first.number == 1 {
					outcome = "evicted"
				}
				accused := s.start(order.second, "refusal/serve")
				accused.awaitLine("ready")
				accuser := s.start(order.first, "refusal/accuse")
				accused.awaitLine(outcome)
				accused.wait()
				accuser.wait()
			})
		}
	})
}
