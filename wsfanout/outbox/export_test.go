package outbox

// Watermark returns the ID up to which polls skip the pending rows, or 0.
func (o *Outbox) Watermark() int64 { return o.watermark.level.Load() }
