package control

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/timing"
)

// planted lists an error for each rule, as a replacement in the source.
var planted = []struct{ name, file, old, new string }{
	{"no majority", "verdict.go", "= majority &&", "= (majority || true) &&"},
	{"passive with authority", "verdict.go", "&& !v.Report.Passive && !c", "&& !c"},
	{"unconfirmed with authority", "verdict.go", "!v.Report.Passive && !c.any(unconfirmed)", "!v.Report.Passive"},
	{"long lease", "verdict.go", "- leaseMargin)", "+ leaseMargin)"},
	{"long lease of a reader", "verdict.go", "Add(readLease)", "Add(time.Hour)"},
	{"no new epoch", "verdict.go", "v.Epoch++", ""},
	{"no new read", "verdict.go", "m.reports.attempted.Before(began)", "false"},
	{"failed read ignored", "verdict.go", "m.reports.err != nil", "false"},
	{"minority succeeds", "verdict.go", "len(c.others) > len(c.side)", "false"},
	{"rival not awaited", "state.go", "missing | apart | awaited", "missing | apart"},
	{"lease not awaited", "classify.go", "out.state = expiring;", "out.state = absent;"},
	{"no time to notice", "classify.go", "return lost", "return ended"},
	{"predecessor ignored", "classify.go", "return preceding", "return ended"},
	{"dormant ignored", "classify.go", "return dormant", "return ended"},
	{"readers not awaited", "classify.go", "return unaware", "return absent"},
	{"absence noticed late", "presence.go", "dormantAfter - time.Second", "2 * dormantAfter"},
	{"released node dormant", "classify.go", "if p.Info.Dormancy &&", "if"},
	{"datagrams trusted", "classify.go", "uncertain.when(!m.cfg.Table", "uncertain.when(false"},
	{"endless probation", "rows.go", "now.Sub(o.first) < rowProbation", "true"},
}

// Each error needs a build, so only the long form runs the simulation with it.
func TestSimulationFindsPlantedErrors(t *testing.T) {
	for _, p := range planted {
		t.Run(p.name, func(t *testing.T) {
			source, err := os.ReadFile(p.file)
			require.NoError(t, err)
			require.Equal(t, 1, strings.Count(string(source), p.old))
			if !timing.Long() {
				return
			}
			dir := t.TempDir()
			patched, overlay := filepath.Join(dir, p.file), filepath.Join(dir, "overlay.json")
			require.NoError(t, os.WriteFile(patched, []byte(strings.Replace(string(source), p.old, p.new, 1)), 0o600))
			b, _ := json.Marshal(map[string]any{"Replace": map[string]string{p.file: patched}})
			require.NoError(t, os.WriteFile(overlay, b, 0o600))
			out, _ := exec.Command("go", "test", "-vet=off", "-overlay", overlay, "-failfast",
				"-run", "^Test(Simulation|Scenario.*)$", ".", "-seeds=2000").CombinedOutput()
			require.Contains(t, string(out), "--- FAIL: TestS")
		})
	}
}
