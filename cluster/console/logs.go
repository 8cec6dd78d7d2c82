package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	logsTopic  = "nines.console.logs"
	levelTopic = "nines.console.level"
)

// The defaults of LogsOptions.
const (
	DefaultLogRecords = 2000
	DefaultLogBytes   = 1 << 20
	maxLogText        = 8 << 10 // bytes of one message or attribute value
)

// LogsOptions holds the optional arguments of NewLogs.
type LogsOptions struct {
	// Level is the minimum level, INFO by default. Share it with the program's own handler so that
	// both follow the console.
	Level *slog.LevelVar
	// Records and Bytes limit the kept records. The defaults are 2,000 and 1 MiB.
	Records, Bytes int
	// Secrets, if set, returns values to redact, and is called for each record. Passwords in URLs
	// and attributes with names such as password or token are always redacted.
	Secrets func() []string
}

// Logs is a slog.Handler that forwards records and keeps the most recent ones, with secrets
// removed, for the console. Its level can change at run time. It is safe for concurrent use.
type Logs struct {
	core  *logCore
	next  slog.Handler
	group string      // prefix of attribute names, such as "a.b."
	attrs [][2]string // from WithAttrs, flattened and redacted
}

// logCore is the state that a Logs shares with the handlers derived from it.
type logCore struct {
	level          *slog.LevelVar
	records, bytes int
	secrets        func() []string

	mu        sync.Mutex
	ring      []LogRecord // the kept records are ring[head:], oldest first
	head      int
	size      int
	seq       uint64
	baseLevel slog.Level  // the level that is restored after a temporary change
	revert    *time.Timer // ends a temporary change; nil if there is none
	until     time.Time
}

// LogRecord is a kept log record, formatted as text and with secrets removed.
type LogRecord struct {
	Seq     uint64      `json:"seq"` // numbers the records of a process consecutively
	At      time.Time   `json:"at"`
	Level   string      `json:"level"`
	Message string      `json:"message"`
	Attrs   [][2]string `json:"attrs,omitempty"`
}

func (r *LogRecord) size() int {
	n := 64 + len(r.Message)
	for _, a := range r.Attrs {
		n += 32 + len(a[0]) + len(a[1])
	}
	return n
}

// NewLogs returns a handler that forwards records at or above its level to next. For level changes
// to take effect, next must accept all levels or share LogsOptions.Level. If next is nil, records
// are only kept.
func NewLogs(next slog.Handler, opts *LogsOptions) *Logs {
	if opts == nil {
		opts = &LogsOptions{}
	}

	c := &logCore{level: opts.Level, records: opts.Records, bytes: opts.Bytes, secrets: opts.Secrets}
	if c.level == nil {
		c.level = new(slog.LevelVar)
	}
	if c.records <= 0 {
		c.records = DefaultLogRecords
	}
	if c.bytes <= 0 {
		c.bytes = DefaultLogBytes
	}
	if next == nil {
		next = slog.DiscardHandler
	}
	return &Logs{core: c, next: next}
}

// Enabled reports whether records of a level are logged.
func (l *Logs) Enabled(_ context.Context, level slog.Level) bool {
	return level >= l.core.level.Level()
}

// Handle keeps the record and forwards it.
func (l *Logs) Handle(ctx context.Context, r slog.Record) error {
	l.core.keep(l.record(r))
	if !l.next.Enabled(ctx, r.Level) {
		return nil
	}
	return l.next.Handle(ctx, r)
}

// WithAttrs returns a handler whose records have these attributes too.
func (l *Logs) WithAttrs(attrs []slog.Attr) slog.Handler {
	child := *l
	child.next = l.next.WithAttrs(attrs)
	child.attrs = slices.Clone(l.attrs)
	redact := newRedactor(l.core.secrets)
	for _, a := range attrs {
		flatten(&child.attrs, l.group, a, redact)
	}
	return &child
}

// WithGroup returns a handler whose later attributes have names within the group.
func (l *Logs) WithGroup(name string) slog.Handler {
	if name == "" {
		return l
	}
	child := *l
	child.next = l.next.WithGroup(name)
	child.group += name + "."
	return &child
}

func (l *Logs) record(r slog.Record) LogRecord {
	redact := newRedactor(l.core.secrets)
	out := LogRecord{At: r.Time, Level: r.Level.String(), Message: truncate(redact.text(r.Message)), Attrs: slices.Clone(l.attrs)}
	if out.At.IsZero() {
		out.At = time.Now()
	}
	r.Attrs(func(a slog.Attr) bool {
		flatten(&out.Attrs, l.group, a, redact)
		return true
	})
	return out
}

// flatten appends an attribute to out as a name and redacted text. The members of a group are named
// "group.name".
func flatten(out *[][2]string, group string, a slog.Attr, redact redactor) {
	v := a.Value.Resolve()
	if v.Kind() == slog.KindGroup {
		if a.Key != "" {
			group += a.Key + "."
		}
		for _, sub := range v.Group() {
			flatten(out, group, sub, redact)
		}
		return
	}
	if a.Key == "" && v.Any() == nil {
		return
	}

	text := v.String()
	switch v.Kind() {
	case slog.KindTime:
		text = v.Time().Format(time.RFC3339Nano)
	case slog.KindAny:
		if _, ok := v.Any().(error); !ok {
			if b, err := json.Marshal(v.Any()); err == nil {
				text = string(b)
			}
		}
	}
	*out = append(*out, [2]string{group + a.Key, truncate(redact.value(a.Key, text))})
}

func truncate(text string) string {
	if len(text) <= maxLogText {
		return text
	}
	return strings.ToValidUTF8(text[:maxLogText], "") + "…"
}

func (c *logCore) keep(r LogRecord) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.seq++
	r.Seq = c.seq
	c.size += r.size()
	c.ring = append(c.ring, r)

	// The newest record is kept even if it alone exceeds the limit of bytes.
	for len(c.ring)-c.head > c.records || (c.size > c.bytes && len(c.ring)-c.head > 1) {
		c.size -= c.ring[c.head].size()
		c.ring[c.head] = LogRecord{}
		c.head++
	}

	// The dropped records leave unused entries at the front, which are removed only now and then.
	if c.head > c.records {
		c.ring = append([]LogRecord(nil), c.ring[c.head:]...)
		c.head = 0
	}
}

// Records returns the kept records that follow the sequence number after and have at least the
// given level, oldest first. A positive limit selects that many of the newest.
func (l *Logs) Records(after uint64, level slog.Level, limit int) []LogRecord {
	l.core.mu.Lock()
	kept := slices.Clone(l.core.ring[l.core.head:])
	l.core.mu.Unlock()

	out := slices.DeleteFunc(kept, func(r LogRecord) bool {
		var at slog.Level
		return r.Seq <= after || (at.UnmarshalText([]byte(r.Level)) == nil && at < level)
	})

	if limit > 0 && len(out) > limit {
		out = out[len(out)-limit:]
	}
	return out
}

// Level returns the minimum level that is logged. It implements slog.Leveler.
func (l *Logs) Level() slog.Level { return l.core.level.Level() }

// SetLevel sets the log level of this process. If d is positive, the previous level is restored
// after d.
func (l *Logs) SetLevel(level slog.Level, d time.Duration) {
	c := l.core
	c.mu.Lock()
	defer c.mu.Unlock()

	// A change during a temporary one keeps baseLevel, so that the usual level returns in the end.
	if c.revert != nil {
		c.revert.Stop()
		c.revert = nil
	} else {
		c.baseLevel = c.level.Level()
	}

	c.until = time.Time{}
	c.level.Set(level)

	if d > 0 {
		usual := c.baseLevel
		c.until = time.Now().Add(d)
		var t *time.Timer
		t = time.AfterFunc(d, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.revert == t { // Otherwise a later change came too late to stop this timer.
				c.level.Set(usual)
				c.revert = nil
				c.until = time.Time{}
			}
		})
		c.revert = t
	}
}

// logsQuery is the request on logsTopic. serveLogs builds it from the URL.
type logsQuery struct {
	After map[string]uint64 `json:"after,omitempty"` // last sequence seen, by node ID
	Level string            `json:"level"`
	Limit int               `json:"limit"`
}

// nodeLogs is the response to a logsQuery.
type nodeLogs struct {
	Level   string      `json:"level"`           // the current minimum level
	Until   *time.Time  `json:"until,omitempty"` // when the level reverts to Usual
	Usual   string      `json:"usual,omitempty"`
	Records []LogRecord `json:"records"`
}

var errNoLogs = errors.New("this node keeps no logs: set Config.Logs")

func (h *Handler) handleLogs(_ context.Context, _ string, q logsQuery) (nodeLogs, error) {
	l := h.cfg.Logs
	if l == nil {
		return nodeLogs{}, errNoLogs
	}
	level, err := parseLevel(cmp.Or(q.Level, "DEBUG"))
	if err != nil {
		return nodeLogs{}, err
	}

	limit := min(cmp.Or(max(q.Limit, 0), 200), 5000)
	out := nodeLogs{Level: l.Level().String(), Records: l.Records(q.After[h.cfg.Node.ID()], level, limit)}

	// Redact again. The Handler may know secrets that the Logs does not, or that were added after a
	// record was kept.
	redact := h.redactor()
	for i := range out.Records {
		r := &out.Records[i]
		r.Message = redact.text(r.Message)
		r.Attrs = slices.Clone(r.Attrs) // The kept record shares them.
		for j, a := range r.Attrs {
			r.Attrs[j][1] = redact.text(a[1])
		}
	}

	l.core.mu.Lock()
	if l.core.revert != nil {
		until := l.core.until
		out.Until = &until
		out.Usual = l.core.baseLevel.String()
	}
	l.core.mu.Unlock()
	return out, nil
}

func parseLevel(text string) (level slog.Level, err error) {
	if err := level.UnmarshalText([]byte(text)); err != nil {
		return level, fmt.Errorf("%q is no level: use DEBUG, INFO, WARN or ERROR", text)
	}
	return level, nil
}

// serveLogs serves logs.json, which has the records of all nodes or of one.
func (h *Handler) serveLogs(w http.ResponseWriter, r *http.Request) {
	v := r.URL.Query()
	q := logsQuery{Level: v.Get("level"), After: map[string]uint64{}}
	q.Limit, _ = strconv.Atoi(v.Get("limit"))
	for _, a := range v["after"] {
		if id, seq, ok := strings.Cut(a, ":"); ok {
			q.After[id], _ = strconv.ParseUint(seq, 10, 64)
		}
	}

	if q.Level != "" {
		if _, err := parseLevel(q.Level); err != nil {
			http.Error(w, "console: "+err.Error(), http.StatusBadRequest)
			return
		}
	}
	sendJSON(w, map[string]any{"nodes": queryNodes[nodeLogs](r.Context(), h, v.Get("node"), logsTopic, q)})
}

// levelChange is the body of POST level and the request on levelTopic.
type levelChange struct {
	Node    string  `json:"node"` // an ID, or "" for all nodes
	Level   string  `json:"level"`
	Minutes float64 `json:"minutes"` // 0 means until the next change
}

const maxLevelMinutes = 7 * 24 * 60

func (c levelChange) parse() (slog.Level, time.Duration, error) {
	level, err := parseLevel(c.Level)
	if err == nil && (c.Minutes < 0 || c.Minutes > maxLevelMinutes) {
		err = fmt.Errorf("%v minutes are out of range: use 0 for no end, and at most %d", c.Minutes, maxLevelMinutes)
	}
	return level, time.Duration(c.Minutes * float64(time.Minute)), err
}

func (h *Handler) handleLevel(_ context.Context, from string, c levelChange) error {
	if !h.cfg.AllowActions {
		return errors.New("actions are off on this node")
	}
	if h.cfg.Logs == nil {
		return errNoLogs
	}

	level, d, err := c.parse()
	if err != nil {
		return err
	}

	was := h.cfg.Logs.Level()
	h.cfg.Logs.SetLevel(level, d)

	// The record is at least at the new level, so that it is not filtered out itself.
	slog.New(h.cfg.Logs).Log(context.Background(), max(level, slog.LevelInfo), "log level changed", "was", was, "is", level, "for", d, "by", from)
	return nil
}

// serveLevel changes the log level and responds with {"results": {node ID: error or ""}}.
func (h *Handler) serveLevel(w http.ResponseWriter, r *http.Request) {
	var c levelChange
	if !h.readActionRequest(w, r, &c) {
		return
	}
	if _, _, err := c.parse(); err != nil {
		http.Error(w, "console: "+err.Error(), http.StatusBadRequest)
		return
	}

	h.log.Info("level", "to", c.Level, "minutes", c.Minutes, "node", c.Node, "client", r.RemoteAddr)
	ctx := r.Context()
	change := command{topic: levelTopic, body: c, run: func() error { return h.handleLevel(ctx, h.cfg.Node.ID(), c) }}

	var results map[string]string
	if c.Node == "" {
		results = h.runOnAll(ctx, change)
	} else {
		results = h.runOnNode(ctx, c.Node, change)
	}
	sendJSON(w, map[string]any{"results": results})
}
