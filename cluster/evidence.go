package cluster

import (
	"encoding/json"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/internal/serving"
)

// evidence holds the reports of other processes that do not arrive in their Info: those from
// datagrams and from the discovery table, and those of members of the second release. roster.mu
// guards the fields that change.
type evidence struct {
	cfg      *Config
	roster   *roster
	registry *registry
	table    serving.Table // nil if Config.Discovery cannot store reports

	heard   map[string]heard          // by ID
	fitness map[string]serving.Report // by ID; see askFitness

	// These times are the starts of exchanges through the table.
	started     time.Time // the last one
	attempted   time.Time // the last one that has ended
	err         error     // its result
	read        time.Time // the last one that succeeded
	activeSince time.Time // the same, or zero if this node's row may be passive or missing
}

// heard is the latest report of a process outside the view.
type heard struct {
	report   *serving.Report // nil if the process runs the second release
	datagram time.Time       // when its last datagram arrived
	written  time.Time       // when it last wrote its row, on this node's clock
}

// frozen reports whether the report is too old to describe the health of its process.
func (h heard) frozen(now time.Time) bool {
	return now.Sub(h.datagram) >= healthValidity && now.Sub(h.written) >= healthValidity
}

// ageOf returns the age of the newest report of a process. While the table cannot be read, its rows
// do not age, so the node keeps its last verdict.
func (e *evidence) ageOf(h heard, m membership.Member, now time.Time) time.Duration {
	age := time.Duration(math.MaxInt64)
	if !h.datagram.IsZero() && (!m.Dead || h.datagram.After(m.Since)) {
		age = now.Sub(h.datagram)
	}
	if !h.written.IsZero() && (!m.Dead || h.written.After(m.Since)) {
		age = min(age, e.read.Sub(h.written))
	}
	return age
}

// recordLocked records a row that has arrived in a datagram or was read at the given time.
func (e *evidence) recordLocked(row serving.Row, datagram bool, at time.Time) {
	if row.ID == e.roster.id || !isID(row.ID) || e.roster.table.Get(row.ID).InView && e.roster.table.Get(row.ID).Linked {
		return
	}
	h := e.heard[row.ID]
	// With a table, only the table says whether a process is passive, because a datagram may be late.
	if row.Report != nil && (!datagram || at.Sub(h.written) >= reportValidity || e.err != nil) {
		h.report = row.Report
	}
	if datagram {
		h.datagram = at
	} else {
		h.written = at.Add(-row.Age)
	}
	e.heard[row.ID] = h
}

// forgetLeaversLocked drops the reports of processes that were unable to serve, as a draining one
// is, and are missing from a read of the table. Their own side stops counting them when they leave,
// and both sides would yield if this one counted them for longer.
func (e *evidence) forgetLeaversLocked(rows []serving.Row) {
	maps.DeleteFunc(e.heard, func(id string, h heard) bool {
		return h.report != nil && h.report.Unable && !h.written.IsZero() &&
			!slices.ContainsFunc(rows, func(row serving.Row) bool { return row.ID == id })
	})
}

// handleDatagram records the report of a member that has no link to this node.
func (e *evidence) handleDatagram(b []byte) {
	var row serving.Row
	if json.Unmarshal(b, &row) == nil {
		e.roster.mu.Lock()
		defer e.roster.mu.Unlock()
		e.recordLocked(row, true, time.Now())
	}
}

// pruneLocked drops the evidence about processes that are linked again or no longer listed.
func (e *evidence) pruneLocked(now time.Time) {
	maps.DeleteFunc(e.heard, func(id string, h heard) bool {
		m := e.roster.table.Get(id)
		listed := m.ID != "" || e.roster.rows.listed[id]
		return m.InView && m.Linked || m.Left || !listed && e.ageOf(h, m, now) >= serving.RowValidity
	})
	maps.DeleteFunc(e.fitness, func(id string, _ serving.Report) bool { return !e.roster.table.Get(id).InView })
}
