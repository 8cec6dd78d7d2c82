package cron_test

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs/internal/cron"
)

func TestSeconds(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, err)
	const ordinary, gap, repeat = "2027-01-02T10:05:07.5+01:00", "2027-03-28T01:59:58+01:00", "2027-10-31T02:59:40+02:00"
	for _, c := range []struct{ expr, stored, from, slots string }{
		{"0 15 2 * * *", "cron 15 2 * * *", ordinary, "03 02:15:00+01, 04 02:15:00+01"},
		{"0 0 18 ? * FRI-SUN", "cron 0 18 ? * FRI-7", ordinary, "02 18:00:00+01, 03 18:00:00+01"},
		{"*/90 * * * * *", "cron * * * * *", ordinary, "02 10:06:00+01, 02 10:07:00+01"},
		{"* * * * * *", "every 1s", ordinary, "02 10:05:08+01, 02 10:05:09+01"},
		{"0/30 * * * * ?", "every 30s", ordinary, "02 10:05:30+01, 02 10:06:00+01"},
		{"*/25 * * * * *", "cron6 */25 * * * * *", ordinary, "02 10:05:25+01, 02 10:05:50+01, 02 10:06:00+01"},
		{"5/30 * * * * *", "cron6 5/30 * * * * *", ordinary, "02 10:05:35+01, 02 10:06:05+01"},
		{"7,59 5 10 * * *", "cron6 7,59 5 10 * * *", ordinary, "02 10:05:59+01, 03 10:05:07+01"},
		{"*/30 0 * * * *", "cron6 */30 0 * * * *", ordinary, "02 11:00:00+01, 02 11:00:30+01, 02 12:00:00+01"},
		{"10,20 30 2 * * *", "cron6 10,20 30 2 * * *", gap, "28 03:00:10+02, 28 03:00:20+02, 29 02:30:10+02"},
		{"30,50 59 2 * * *", "cron6 30,50 59 2 * * *", repeat, "31 02:59:50+02, 01 02:59:30+01"},
		{"50 59 * * * *", "cron6 50 59 * * * *", repeat, "31 02:59:50+02, 31 02:59:50+01, 31 03:59:50+01"},
	} {
		rule, err := cron.Parse(c.expr)
		require.NoError(t, err)
		require.Equal(t, c.stored, rule.Text)
		require.Zero(t, rule.Interval, "a time zone must be allowed")
		loaded, err := cron.Load(rule.Text)
		require.NoError(t, err)
		for _, rule := range []cron.Rule{rule, loaded} {
			at, err := time.Parse(time.RFC3339, c.from)
			require.NoError(t, err)
			for want := range strings.SplitSeq(c.slots, ", ") {
				at = rule.Next(at, berlin)
				require.Equal(t, want, at.Format("02 15:04:05.999-07"), c.expr)
			}
		}
	}
}

func TestSecondsErrors(t *testing.T) {
	for expr, want := range map[string]string{
		"60 * * * * *":          `second "60"`,
		"*/0 * * * * *":         `second "*/0"`,
		"0 0 24 * * *":          `hour "24"`,
		"0 0 0 30 2 *":          "no day matches",
		"0 12 * * ? *":          "without a year",
		"0 12 ? * 2 *":          "without a year",
		"0 3 * * * backup":      "six fields are second minute",
		"0 0 12 * * ? 2030":     "it has 7 fields",
		"CRON_TZ=UTC 0 3 * * *": "ScheduleOptions.TimeZone",
		"5 @daily * * * *":      "is not known",

		strings.Repeat("1,", 90) + "1 * * * * *": "use at most 180",
	} {
		_, err := cron.Parse(expr)
		require.ErrorContains(t, err, want, expr)
	}
}

// Whatever form is stored, it has the slots of the expression.
func FuzzSeconds(f *testing.F) {
	f.Add("*/15", "* * * * *", int64(1_800_000_007))
	f.Add("3-20/7,59", "30 2 * * 1/2", int64(1_806_195_590))
	f.Fuzz(func(t *testing.T, second, rest string, unix int64) {
		rule, err := cron.Parse(second + " " + rest)
		if err != nil {
			return
		}
		loaded, err := cron.Load(rule.Text)
		require.NoError(t, err)
		from := time.Unix(unix&(1<<32-1), 0)
		next := rule.Next(from, time.UTC)
		require.True(t, next.After(from))
		require.Equal(t, next, loaded.Next(from, time.UTC))
		require.Equal(t, next, rule.Next(next.Add(-time.Nanosecond), time.UTC))
	})
}
