package outbox

import "context"

// Measure updates the fields of Stats that describe the table.
func (o *Outbox) Measure(ctx context.Context) { o.measure(ctx) }

// Watermark returns the ID up to which polls skip the pending rows, or 0.
func (o *Outbox) Watermark() int64 { return o.watermark.level.Load() }
