package store

import (
	"context"
	"time"
)

// A TimeSlice bounds a series of steps that cannot be one statement, and that each commit. The series
// stops in time to record what is left, and for the other work that has the same deadline.
type TimeSlice struct {
	end   time.Time // zero without a deadline
	begun bool
}

// NewTimeSlice returns a quarter of the time until ctx's deadline.
func NewTimeSlice(ctx context.Context) *TimeSlice {
	deadline, ok := ctx.Deadline()
	if !ok {
		return &TimeSlice{}
	}
	return &TimeSlice{end: time.Now().Add(time.Until(deadline) / 4)}
}

// Next reports whether another step may begin. The first always may, so every call makes progress.
func (s *TimeSlice) Next() bool {
	first := !s.begun
	s.begun = true
	return first || s.end.IsZero() || time.Now().Before(s.end)
}
