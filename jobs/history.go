package jobs

import (
	"strconv"
	"strings"
	"time"
)

// AttemptError describes a failed attempt.
type AttemptError struct {
	// Attempt is the attempt's number. After Retry the numbers begin again.
	Attempt int
	// At is when it ended, by the database's clock.
	At time.Time
	// Node is the cluster ID of the node that ran it; "" without a cluster.
	Node string
	// Error is the error's text, or a panic with its stack, cut to 4 KiB.
	Error string
}

const (
	maxHistory     = 10
	maxHistoryText = 4 << 10
)

// The column errors has a line for each failed attempt, with four fields separated by tabs: number,
// time, node and quoted text. The format is simple enough for store.Rescue to append a line in SQL.

// history returns the new value of the column errors in two parts, between which the database
// inserts its current time. It keeps the newest maxHistory lines.
func (e *execution) history(text, node string) (before, after string) {
	lines := strings.SplitAfter(e.errorHistory, "\n")
	lines = lines[:len(lines)-1]
	lines = lines[max(len(lines)-maxHistory+1, 0):]

	before = strings.Join(lines, "") + strconv.FormatInt(e.attempt-e.uncounted, 10) + "\t"
	return before, "\t" + node + "\t" + strconv.Quote(truncateText(text, maxHistoryText)) + "\n"
}

func parseHistory(column string) (errs []AttemptError) {
	for line := range strings.SplitSeq(column, "\n") {
		f := strings.SplitN(line, "\t", 4)
		if len(f) != 4 {
			continue
		}

		n, _ := strconv.Atoi(f[0])
		us, _ := strconv.ParseInt(f[1], 10, 64)
		text, err := strconv.Unquote(f[3])
		if err != nil {
			text = f[3]
		}
		errs = append(errs, AttemptError{Attempt: n, At: fromMicros(us), Node: f[2], Error: text})
	}
	return errs
}
