package cron_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs/internal/cron"
)

// The stored text must mean the same to the first release, which may be the one that schedules.
func TestStepsAndRangesAtTheEdgeOfAField(t *testing.T) {
	saturday := time.Date(2027, 1, 2, 10, 5, 0, 0, time.UTC)
	for _, c := range []struct{ expr, stored, next string }{
		{"*/60 * * * *", "cron 0 * * * *", "Jan 2 11:00"},
		{"10-50/90,20 * * * *", "cron 10,20 * * * *", "Jan 2 10:10"},
		{"0 */24 * * *", "cron 0 0 * * *", "Jan 3 00:00"},
		{"0 0 */45 * *", "cron 0 0 */31 * *", "Feb 1 00:00"},
		{"0 0 1 */24 *", "cron 0 0 1 */12 *", "Jan 1 00:00"},
		{"0 9 * * */14", "cron 0 9 * * */7", "Jan 3 09:00"},
		{"0 9 * * 1/2", "cron 0 9 * * 1-6/2", "Jan 4 09:00"},
		{"0 9 * * THU/3", "cron 0 9 * * THU-6/3", "Jan 7 09:00"},
		{"0 9 * * 1-7/2", "cron 0 9 * * 1-7/2", "Jan 3 09:00"},
		{"0 9 * * 7/2", "cron 0 9 * * 7/2", "Jan 3 09:00"},
		{"0 9 * * SAT-SUN", "cron 0 9 * * SAT-7", "Jan 3 09:00"},
		{"0 9 * * 0-0", "cron 0 9 * * 0-0", "Jan 3 09:00"},
		{"@daily", "cron @daily", "Jan 3 00:00"},
		{" @EVERY\t1h30m\r\n", "every 1h30m0s", "Jan 2 10:30"},
	} {
		rule, err := cron.Parse(c.expr)
		require.NoError(t, err)
		require.Equal(t, c.stored, rule.Text)
		require.Equal(t, c.next, rule.Next(saturday, time.UTC).Format("Jan 2 15:04"), c.expr)
		loaded, err := cron.Load(rule.Text)
		require.NoError(t, err)
		require.Equal(t, rule, loaded)
	}
}
