package home_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/home"
)

// mutations lists the rules that can be disabled, each with a test that then fails: a script whose
// visible outcome changes, or a scenario of the simulator.
var mutations = []struct {
	name string
	rule home.Rule
	by   string // a script or a scenario
	seed uint64 // the first seed to try, which is known to fail; 0 means 1
}{
	{"replicate before visible", home.RuleReplicateFirst, "flap", 2},
	{"an epoch goes on only with its token", home.RuleToken, "flap", 2},
	{"fence", home.RuleFence, "pauses", 29},
	{"step down when refused", home.RuleNackStops, "flap", 2},
	{"token leaves with the promise", home.RuleTokenLeaves, "splits", 95},
	{"choose and register in one step", home.RuleOneStep, "chaos", 27},
	{"window goes with the copy", home.RuleWindowCopied, "storm", 3},
	{"confirm before gap", home.RuleConfirm, "06-pause-of-the-leader", 0},
	{"answers of exactly one term", home.RuleExactTerm, "20-old-subscription", 0},
	{"position of empty topics", home.RuleEmptyPosition, "steady", 0},
	{"epoch compared", home.RuleEpochCompared, "splits", 0},
	{"records of the same term only", home.RuleSameTerm, "flap", 51},
	{"the newer request wins", home.RuleNewerRequest, "24-newer-request", 0},
	{"a record must follow", home.RulePredecessor, "25-hole", 0},
	{"return", home.RuleReturn, "splits", 0},
	{"orphans kept until activation", home.RuleOrphansKept, "18-deposed-with-a-report", 0},
	{"pair check", home.RulePairCheck, "13-stale-copy", 0},
	{"closure", home.RuleClosure, "15-lying-observer", 0},
	{"contact", home.RuleContact, "16-unknown-joiner", 0},
	{"left gracefully counts", home.RuleLeftCounts, "17-replica-left", 0},
	{"offer", home.RuleOffer, "moves", 4},
	{"timer", home.RuleTimer, "10-two-node-partition", 0},
	{"replica change is a term", home.RuleReplicaGone, "crashes", 0},
	{"late promise", home.RuleLatePromise, "19-late-promise", 0},
	{"placement check at activation", home.RuleActivationCheck, "flap", 0},
	{"older records are fetched", home.RuleBackfill, "backfill", 0},
	{"a subscription waits for older records", home.RuleHold, "backfill", 144},
	{"backfill sources keep their copies", home.RuleSourceKept, "22-two-joiners", 0},
	{"unreachable edges get no records", home.RuleWithhold, "23-out-of-reach", 0},
	{"publishes of one origin keep their order", home.RuleInOrder, "lossybursts", 16},
	{"gap record of an unverified epoch", home.RuleGapRecord, "13-stale-copy", 0},
	{"an overdue direct acknowledgement is replaced", home.RuleDirectRepeated, "27-replica-acknowledges", 0},
	{"a response has the acknowledged records", home.RuleAckedIsRead, "27-replica-acknowledges", 0},
	{"unsure ends are reported", home.RuleUnsure, "28-unsure-end", 0},
	{"unsure ends count only on another branch", home.RuleDescent, "29-refused-end", 0},
}

// outcomes returns the lines of a script that show client events, publish results and state.
func outcomes(text string) []string {
	var lines []string
	for l := range strings.SplitSeq(text, "\n") {
		if strings.Contains(l, "client ") || strings.Contains(l, "publish ") && strings.Contains(l, ": ") || strings.Contains(l, " promised ") && !strings.Contains(l, "→") {
			lines = append(lines, l)
		}
	}
	return lines
}

func TestEveryRuleIsNeeded(t *testing.T) {
	for _, m := range mutations {
		t.Run(m.name+" by "+m.by, func(t *testing.T) {
			t.Parallel()
			cfg, simulated := configs[m.by]
			if !simulated {
				got, want := playScript(t, "testdata/golden/"+m.by+".txt", m.rule)
				require.NotEqual(t, outcomes(want), outcomes(got))
				return
			}
			cfg.off = []home.Rule{m.rule}
			first := max(m.seed, 1)
			for seed := first; seed < first+400; seed++ {
				if _, err := simulate(seed, cfg); err != nil {
					t.Logf("seed %d: %v", seed, err)
					return
				}
			}
			require.Fail(t, "nothing noticed that the rule is missing")
		})
	}
}

// TestMutationSurvey finds all scenarios that fail without each rule. It is slow.
func TestMutationSurvey(t *testing.T) {
	if os.Getenv("NINES_SURVEY") == "" {
		t.Skip("this survey needs NINES_SURVEY=1")
	}
	for _, m := range mutations {
		var found strings.Builder
		for name, cfg := range configs {
			cfg.off = []home.Rule{m.rule}
			for seed := uint64(1); seed <= uint64(seeds(100, 3000)); seed++ {
				if _, err := simulate(seed, cfg); err != nil {
					found.WriteString(fmt.Sprintf("\n      %s seed %d: %v", name, seed, err))
					break
				}
			}
		}
		t.Logf("%s: %s", m.name, found.String())
	}
}
