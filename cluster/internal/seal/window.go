package seal

// window is a replay window. It records which of the last Window sequences were accepted.
type window struct {
	top  uint64 // the highest accepted sequence; 0 before the first
	bits [Window / 64]uint64
}

// accept records seq and reports whether it is new and within the window.
func (w *window) accept(seq uint64) bool {
	if seq == 0 {
		return false
	}

	if w.top == 0 { // reject all sequences below the first
		for i := range w.bits {
			w.bits[i] = ^uint64(0)
		}
		w.top = seq
		return true
	}

	switch {
	case seq > w.top:
		if seq-w.top >= Window {
			clear(w.bits[:])
		} else {
			for s := w.top + 1; s < seq; s++ {
				w.clear(s)
			}
		}
		w.top = seq
		w.set(seq)
		return true
	case w.top-seq >= Window || w.isSet(seq):
		return false
	}
	w.set(seq)
	return true
}

func (w *window) set(s uint64)        { w.bits[s/64%(Window/64)] |= 1 << (s % 64) }
func (w *window) clear(s uint64)      { w.bits[s/64%(Window/64)] &^= 1 << (s % 64) }
func (w *window) isSet(s uint64) bool { return w.bits[s/64%(Window/64)]&(1<<(s%64)) != 0 }
