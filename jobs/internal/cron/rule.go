// Package cron parses the rules of schedules and computes their due times, which are called slots.
package cron

import (
	"fmt"
	"strings"
	"time"
)

// Rule is a cron expression or an interval.
type Rule struct {
	Text     string        // the stored form, such as "cron 0 3 * * *" or "every 10m0s"
	Interval time.Duration // 0 for a cron expression

	cron    *cron
	seconds uint64 // a bit for each second of a due minute, or 0 for its start
}

const maxExpr = 180 // the column's width on MySQL, less the prefix

// Parse returns the rule for a cron expression.
func Parse(expr string) (Rule, error) {
	words := strings.Fields(expr)
	if len(words) > 0 && strings.EqualFold(words[0], "@every") {
		return parseEvery(strings.Join(words[1:], " "))
	}

	parse := parseMinutes
	if len(words) == 6 && !hasZone(words[0]) {
		parse = parseWithSeconds
	}
	rule, err := parse(words)
	if err != nil {
		return Rule{}, fmt.Errorf("cron expression %.128q: %w", expr, err)
	}
	return rule, nil
}

// parseMinutes parses a macro or five fields.
func parseMinutes(words []string) (Rule, error) {
	written := strings.Join(words, " ")
	text := normalize(words)
	c, err := parseCron(text)
	if len(text) > maxExpr { // normalize may have added a few bytes
		text = written
	}
	if err == nil && len(text) > maxExpr {
		err = fmt.Errorf("it has %d bytes: use at most %d", len(text), maxExpr)
	}
	return Rule{Text: "cron " + text, cron: c}, err
}

// Every returns the rule that is due at the multiples of d since 1970.
func Every(d time.Duration) (Rule, error) {
	if d < time.Second || d%time.Millisecond != 0 {
		return Rule{}, fmt.Errorf("interval %v: use at least 1s, in whole milliseconds", d)
	}
	return Rule{Text: "every " + d.String(), Interval: d}, nil
}

func parseEvery(text string) (Rule, error) {
	d, err := time.ParseDuration(text)
	if err != nil {
		return Rule{}, fmt.Errorf("interval %.128q: use a duration such as 90s, 1h30m or 48h", text)
	}
	return Every(d)
}

// Load returns the rule whose Text is given.
func Load(text string) (Rule, error) {
	switch kind, rest, _ := strings.Cut(text, " "); kind {
	case "cron", strings.TrimSpace(secondsPrefix):
		return Parse(rest)
	case "every":
		return parseEvery(rest)
	}
	return Rule{}, fmt.Errorf("spec %s is of a newer version", text)
}

// Next returns the first slot after t, or the zero time if there is none.
func (r Rule) Next(t time.Time, loc *time.Location) time.Time {
	if r.seconds != 0 {
		return r.nextSecond(t, loc)
	}
	if r.cron != nil {
		return r.cron.next(t, loc)
	}

	us := t.UnixMicro()
	d := r.Interval.Microseconds()
	n := us / d
	if us < 0 && us%d != 0 {
		n--
	}
	return time.UnixMicro((n + 1) * d).In(loc)
}
