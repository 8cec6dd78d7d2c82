package jobs

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/jobs/internal/cron"
)

// standInLoop inserts the slots of cron expressions with seconds that the leader leaves due, until
// ctx ends. The leader may run 0.1.0, which cannot read such expressions. The loop sends no query
// unless the latest statistics show such a schedule.
func (s *scheduleService) standInLoop(ctx context.Context, stats *statsReader) {
	hasSeconds := func(i ScheduleInfo) bool { return !i.Paused && strings.HasPrefix(i.Spec, cron.SecondsPrefix) }
	s.loop(ctx, "schedule seconds", nil, func(ctx context.Context) (time.Duration, error) {
		if s.scheduling.Load() || !slices.ContainsFunc(stats.latest().schedules, hasSeconds) {
			return s.poll, nil
		}
		return s.scheduler.TickOverdueSeconds(connbudget.SideWork(ctx))
	})
}
