package connbudget

// ExpectLinks records that a node's links will use db. If db turns out to hide a small limit, as a
// default pgxpool does, Reserve then leaves two more connections. The links get one, because a node
// whose heartbeats wait for slow queries is failed. The other stays free, so that one transaction
// or listener of the application does not stop all its queries.
func ExpectLinks(db any) {
	mu.Lock()
	defer mu.Unlock()
	hiddenLimitLocked(Key(db)).hasLinks = true
}

// setAside returns the number of those two connections that are not reserved.
func (h *hiddenLimit) setAside(stated int) int {
	switch {
	case !h.hasLinks || h.size == 0 || h.size >= ample || h.size == stated:
		return 0
	case h.linksReserved:
		return 1
	}
	return 2
}

// ReserveForLinks reserves the connection that ExpectLinks has set aside, or returns nil.
func ReserveForLinks(db any) (release func()) {
	key, stated := Key(db), statedSize(db)
	mu.Lock()
	defer mu.Unlock()
	h := hiddenLimitLocked(key)
	if h.setAside(stated) < 2 || reserved[key]+2 >= h.size {
		return nil
	}
	h.linksReserved = true
	return addLocked(key, func() { h.linksReserved = false })
}
