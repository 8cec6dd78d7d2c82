package dbrouter

import "github.com/nines-go/nines/internal/connbudget"

var _ connbudget.WriteNoter = (*handleConn)(nil)

// NoteWrite counts a write that the library has made on the master through another pool, such as
// the claim of a job through ha.Options.BackgroundDB.
func (c *handleConn) NoteWrite() { c.h.r.writes.note() }
