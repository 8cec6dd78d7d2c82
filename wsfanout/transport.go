package wsfanout

// Transport returns Config.Transport, which is nil for a hub that runs alone.
func (h *Hub) Transport() Transport { return h.cfg.Transport }
