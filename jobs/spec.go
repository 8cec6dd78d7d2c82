package jobs

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/nines-go/nines/jobs/internal/cron"
)

// Spec defines the due times, or slots, of a schedule. Create one with Cron, Every or Daily. An
// invalid Spec is reported by its Err method and by Runner.Schedule.
type Spec struct {
	rule cron.Rule
	err  error
}

// Cron returns the Spec for a crontab(5) expression: minute, hour, day of month, month and day of
// week. Fields may have lists, ranges, steps and names, and Sunday is 0 or 7. If neither day field
// begins with *, a day that matches either one is due. The macros @hourly, @daily, @weekly,
// @monthly and @yearly are accepted, and "@every 90m" is Every(90*time.Minute). A step does not
// carry over into the next field: "*/90" in the minute field selects only minute 0.
//
// An expression of six fields begins with the second, as in "30 0 3 * * *" for 03:00:30. There is
// no field for the year.
//
// A clock time that daylight saving skips is due right after the gap, and one that occurs twice is
// due the first time. An expression that matches every hour follows elapsed time instead.
func Cron(expr string) Spec {
	rule, err := cron.Parse(expr)
	return Spec{rule, err}
}

// Every returns a Spec that is due at the multiples of d since 1970 UTC, so that all nodes agree on
// the slots: Every(10*time.Minute) is due at :00, :10, :20 and so on. d must be at least a second
// and a whole number of milliseconds.
func Every(d time.Duration) Spec {
	rule, err := cron.Every(d)
	return Spec{rule, err}
}

// Daily returns a Spec that is due once a day at a clock time such as "03:00", in the schedule's
// time zone. Daylight saving is handled as for Cron.
func Daily(clock string) Spec {
	t, err := time.Parse("15:04", clock)
	if err != nil {
		return Spec{err: fmt.Errorf("clock time %q: use hours and minutes as 03:00", clock)}
	}
	return Cron(fmt.Sprintf("%d %d * * *", t.Minute(), t.Hour()))
}

// Err returns why s is invalid, or nil.
func (s Spec) Err() error {
	if s.err == nil && s.rule.Text == "" {
		return errors.New("the Spec is empty: use Cron, Every or Daily")
	}
	return s.err
}

// Next returns the first slot after t for a schedule in the time zone loc; nil is UTC. It returns
// the zero time if s is invalid or has no further slot.
func (s Spec) Next(t time.Time, loc *time.Location) time.Time {
	if s.Err() != nil {
		return time.Time{}
	}
	return s.rule.Next(t, cmp.Or(loc, time.UTC))
}
