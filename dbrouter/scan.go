package dbrouter

import (
	"github.com/nines-go/nines/dbrouter/internal/sqlscan"
	"github.com/nines-go/nines/internal/dialect"
)

// verdicts caches the classes of the statements that a router has seen.
type verdicts struct{ sqlscan.Cache }

func (v *verdicts) init(d dialect.Dialect)      { v.Dialect = d }
func (v *verdicts) forMaster(query string) bool { return v.NeedsMaster(query) }
func (v *verdicts) refused(query string)        { v.MarkRejected(query) }
