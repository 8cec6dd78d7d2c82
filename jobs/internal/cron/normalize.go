package cron

import (
	"strconv"
	"strings"
)

// field describes one field of an expression.
type field struct {
	name      string
	low, high int
	names     []string
}

// date reports whether the field is the day of the month, the month or the day of the week.
func (f field) date() bool { return f.low == 1 || f.weekday() }

func (f field) weekday() bool { return f.high == 7 }

var secondField = field{"second", 0, 59, nil}

var fields = [...]field{
	{"minute", 0, 59, nil},
	{"hour", 0, 23, nil},
	{"day of month", 1, 31, nil},
	{"month", 1, 12, monthNames},
	{"day of week", 0, 7, dayNames},
}

// normalize rewrites an expression into forms that every release reads alike, since any node may
// schedule from the stored text. It leaves errors to the parser.
func normalize(words []string) string {
	if len(words) == len(fields) {
		for i, word := range words {
			words[i] = normalizeField(fields[i], word)
		}
	}
	return strings.Join(words, " ")
}

func normalizeField(f field, word string) string {
	items := strings.Split(word, ",")
	for i, item := range items {
		items[i] = normalizeItem(f, item)
	}
	return strings.Join(items, ",")
}

func normalizeItem(f field, item string) string {
	span, step, stepped := strings.Cut(item, "/")
	first, last, ranged := strings.Cut(span, "-")
	if _, err := value(first, 1, 6, dayNames[1:]); f.weekday() && err == nil {
		switch {
		case ranged && (last == "0" || strings.EqualFold(last, "sun")):
			span = first + "-7"
		case !ranged && stepped: // an open range ends on Saturday
			span = first + "-6"
		}
	}

	if !stepped {
		return span
	}

	_, invalid := parseField(span, f.low, f.high, f.names)
	// A step that is longer than the field selects only the first value.
	switch n, err := strconv.Atoi(step); {
	case invalid != nil || err != nil || n <= f.high:
		return span + "/" + step
	case !star(span):
		return first
	case f.date(): // the star decides how the two day fields combine
		return span + "/" + strconv.Itoa(f.high)
	}
	return "0"
}
