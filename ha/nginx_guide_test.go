package ha

import (
	"cmp"
	"os"
	"regexp"
	"testing"
	"time"
)

// In a deploy, the next node closes its port drainDelay after the last one is ready. nginx must have
// taken that one back by then, or a pair has no server left.
func TestDocumentedNginxTakesANodeBackInTime(t *testing.T) {
	const (
		nginxDefault = "10s"
		rounding     = time.Second // nginx compares whole seconds
	)
	guide, err := os.ReadFile("../docs/operations.md")
	if err != nil {
		t.Fatal(err)
	}
	servers := regexp.MustCompile(`server ([\d.]+:\d+)(?:.* fail_timeout=(\w+))?`).FindAllStringSubmatch(string(guide), -1)
	if len(servers) == 0 {
		t.Fatal("the guide has no upstream servers")
	}
	for _, server := range servers {
		avoided, err := time.ParseDuration(cmp.Or(server[2], nginxDefault))
		if err != nil {
			t.Fatal(err)
		}
		if avoided+rounding >= drainDelay {
			t.Errorf("nginx avoids %s for %v, but the next node stops after %v", server[1], avoided, drainDelay)
		}
	}
}
