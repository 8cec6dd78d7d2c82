package jobs_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

func keyedRequests(n int, text string) []jobs.EnqueueRequest {
	all := make([]jobs.EnqueueRequest, n)
	for i := range all {
		all[i].Args, all[i].Options.UniqueKey = note{Text: text}, fmt.Sprintf("user-%03d", i)
	}
	return all
}

// Together, the arguments exceed MariaDB's default max_allowed_packet of 16 MiB.
func TestMySQLEnqueueAllWithKeysAndLargeArguments(t *testing.T) {
	withRowLocks(t, true, func(t *testing.T, b *testbed) {
		separator := "?"
		if strings.Contains(b.dsn, "?") {
			separator = "&"
		}
		db := open(t, b.driver, b.dsn+separator+"interpolateParams=true")
		r := b.runner(func(cfg *jobs.Config) { cfg.DB, cfg.NoWorkers = db, true })
		_, err := r.EnqueueAll(t.Context(), keyedRequests(300, strings.Repeat("x", 60<<10)))
		require.NoError(t, err)
	})
}
