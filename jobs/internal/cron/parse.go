package cron

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// cron is a parsed cron expression: one bit for each value that a field allows.
type cron struct {
	minute, hour, dom, month, dow uint64
	domStar, dowStar              bool // the field began with *: then both day fields must match, else one of them
}

const everyHour = 1<<24 - 1

var macros = map[string]string{
	"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
	"@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
}

var (
	monthNames = []string{"jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"}
	dayNames   = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}
)

// parseCron parses a macro or the five fields of crontab(5).
func parseCron(expr string) (*cron, error) {
	expr = strings.TrimSpace(expr)
	if hasZone(expr) {
		return nil, errors.New("a zone does not belong in the expression: set ScheduleOptions.TimeZone")
	}
	if strings.HasPrefix(expr, "@") {
		full, ok := macros[strings.ToLower(expr)]
		if !ok {
			return nil, fmt.Errorf("macro %.128q is not known: use @hourly, @daily, @weekly, @monthly, @yearly or @every", expr)
		}
		expr = full
	}

	f := strings.Fields(expr)
	if len(f) != 5 {
		return nil, fmt.Errorf("it has %d fields: use five, minute hour day-of-month month day-of-week, "+
			"or six that begin with the second", len(f))
	}

	c := &cron{domStar: star(f[2]), dowStar: star(f[4])}
	for i, to := range []*uint64{&c.minute, &c.hour, &c.dom, &c.month, &c.dow} {
		p := fields[i]
		set, err := parseField(f[i], p.low, p.high, p.names)
		if err != nil {
			return nil, fmt.Errorf("%s %.128q: %w", p.name, f[i], err)
		}
		*to = set
	}

	// Sunday is both 0 and 7, and is stored as 0.
	if c.dow&(1<<7) != 0 {
		c.dow = c.dow&^(1<<7) | 1
	}
	if !c.possible() {
		return nil, errors.New("no day matches it: it would never run")
	}
	return c, nil
}

func hasZone(expr string) bool {
	return strings.HasPrefix(expr, "TZ=") || strings.HasPrefix(expr, "CRON_TZ=")
}

func star(field string) bool { return strings.HasPrefix(field, "*") || strings.HasPrefix(field, "?") }

// parseField returns the set of the values that a field allows.
func parseField(field string, low, high int, names []string) (uint64, error) {
	var set uint64
	for item := range strings.SplitSeq(field, ",") {
		span, stepText, stepped := strings.Cut(item, "/")
		step := 1
		if stepped {
			n, err := strconv.Atoi(stepText)
			if err != nil || n < 1 || n > high {
				return 0, fmt.Errorf("step %.128q: use a number from 1 to %d", stepText, high)
			}
			step = n
		}

		from, to := low, high
		if span != "*" && span != "?" {
			a, b, ranged := strings.Cut(span, "-")
			var err error
			if from, err = value(a, low, high, names); err != nil {
				return 0, err
			}
			switch {
			case ranged:
				if to, err = value(b, low, high, names); err != nil {
					return 0, err
				}
				if to < from {
					return 0, fmt.Errorf("range %.128q runs backwards: write it as two", span)
				}
			case !stepped:
				to = from
			}
		} else if names != nil && high == 7 {
			to = 6 // Sunday once, or a step would count it twice
		}

		for v := from; v <= to; v += step {
			set |= 1 << v
		}
	}
	return set, nil
}

func value(text string, low, high int, names []string) (int, error) {
	for i, name := range names {
		if strings.EqualFold(text, name) {
			return i + low, nil
		}
	}

	// Atoi would take a sign.
	for _, r := range text {
		if r < '0' || r > '9' {
			return 0, fmt.Errorf("%.128q is not a value of this field: use %d to %d", text, low, high)
		}
	}

	n, err := strconv.Atoi(text)
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("%.128q is not a value of this field: use %d to %d", text, low, high)
	}
	return n, nil
}

// possible reports whether any day matches. It searches 2096 to 2104, which includes the longest
// gap between leap days.
func (c *cron) possible() bool {
	day := time.Date(2096, 1, 1, 0, 0, 0, 0, time.UTC)
	for ; day.Year() < 2105; day = day.AddDate(0, 0, 1) {
		if c.day(day) {
			return true
		}
	}
	return false
}
