package history

import (
	"slices"
	"time"
)

type post struct {
	client string
	number int
}

// GapDelay is how long after the end of a recovery a gap may still be on its way to a subscriber.
const GapDelay = 2 * time.Second

// reported returns whether a subscriber got a gap between two times. During a fault the gap may
// come as late as the recovery, because the sides of a partition compare their logs when they meet.
func (h *History) reported(s *Subscriber, from, to time.Duration, unfilled bool) bool {
	if f := h.faultAt(from); f != nil {
		to = max(to, f.Green+GapDelay)
	}
	return slices.ContainsFunc(s.Events, func(e Event) bool {
		return e.Gap && e.At >= from && e.At <= to && !(unfilled && e.Filled)
	})
}

// checkMessages verifies each subscriber's events. A client posts only after its previous post was
// acknowledged, so its numbers must arrive in order. A late post is justified by a gap that follows
// it, or by an unfilled gap since it was sent, because the subscriber has then reloaded its state.
func (v *Verdict) checkMessages(h *History) {
	sent := map[post]time.Duration{}
	for _, op := range h.Ops {
		if op.Kind == Post {
			sent[post{op.Client, op.Number}] = op.Start
		}
	}
	for _, s := range h.Subscribers {
		seen, sinceGap, last := map[post]bool{}, map[post]bool{}, map[string]int{}
		var reloaded time.Duration
		for _, e := range s.Events {
			p := post{e.Client, e.Number}
			switch {
			case e.Gap:
				clear(sinceGap)
				clear(last)
				if v.Gaps++; !e.Filled {
					reloaded = e.At
				}
				continue
			case sinceGap[p]:
				v.violate("duplicated", "%s got post %d of %s twice at %v", s.Name, p.number, p.client, e.At)
			case p.number < last[p.client] && reloaded <= sent[p] && !h.reported(s, e.At, e.At, false):
				v.violate("reordered", "%s got post %d of %s after post %d at %v",
					s.Name, p.number, p.client, last[p.client], e.At)
			}
			seen[p], sinceGap[p], last[p.client] = true, true, max(p.number, last[p.client])
		}
		v.Delivered += len(seen)
		for _, op := range h.Ops {
			if op.Kind != Post || !op.OK || op.Topic != s.Topic || seen[post{op.Client, op.Number}] ||
				h.undone(op, h.Length) {
				continue
			}
			// The gap is due before the client's next delivered post.
			due := h.Length
			if i := slices.IndexFunc(s.Events, func(e Event) bool {
				return e.Client == op.Client && e.Number > op.Number
			}); i >= 0 {
				due = s.Events[i].At
			}
			if v.Skipped++; !h.reported(s, op.Start, due, true) {
				v.violate("lost", "%s missed post %d of %s from %v", s.Name, op.Number, op.Client, op.Start)
			}
		}
	}
}

// checkMaskedGaps verifies that no subscriber got a gap, even a filled one, from a fault that must
// be hidden. Other faults must keep a distance of GapDelay from it.
func (v *Verdict) checkMaskedGaps(h *History) {
	for _, f := range h.Faults {
		for _, s := range h.Subscribers {
			for _, e := range s.Events {
				if f.Masked && e.Gap && e.At >= f.Start && (e.At <= f.Green+GapDelay || f.Green == 0) {
					v.violate("gap", "%s got a gap at %v from %s at %v", s.Name, e.At, f.Name, f.Start)
				}
			}
		}
	}
}

// checkLookups verifies that no node, ready or not, responded with a version of the entry whose
// revocation had been acknowledged before the request.
func (v *Verdict) checkLookups(h *History) {
	revocations := slices.DeleteFunc(slices.Clone(h.Ops), func(op Op) bool { return op.Kind != Revoke || !op.OK })
	v.Revocations = len(revocations)
	for _, l := range h.Lookups {
		if l.Cached {
			v.CacheHits++
		}
		if i := slices.IndexFunc(revocations, func(op Op) bool {
			return op.End < l.At && op.Number > l.Version && !h.undone(op, l.Until)
		}); i >= 0 {
			v.violate("stale entry", "node %d served version %d at %v, which was revoked at %v",
				l.Node, l.Version, l.At, revocations[i].End)
		}
	}
}

func (v *Verdict) checkReadsAndFiles(h *History) {
	stored, posts := map[string]Op{}, map[post]Op{}
	for _, op := range h.Ops {
		if op.Kind == Upload && op.OK {
			stored[op.Key] = op
		} else if op.Kind == Post {
			posts[post{op.Client, op.Number}] = op
		}
		if op.OK && h.undone(op, h.Length) {
			v.Undone++
		} else if op.OK && op.NoRow {
			v.violate("lost row", "the %s of %s from %v is not in the database", op.Kind, op.Client, op.Start)
		}
	}
	for _, op := range h.Ops {
		switch {
		case !op.OK:
		case op.Kind == Read && h.undone(posts[post{op.Client, op.Number}], op.End):
		case op.Kind == Download && op.Sum == "" && h.undone(stored[op.Key], op.End):
		case op.Kind == Read && !op.Found:
			v.violate("stale read", "%s did not find its post %d at %v", op.Client, op.Number, op.End)
		case op.Kind == Download && op.Sum == "":
			v.violate("lost file", "%s was missing at %v", op.Key, op.End)
		case op.Kind == Download && op.Sum != stored[op.Key].Sum:
			v.violate("torn file", "%s had other content at %v", op.Key, op.End)
		}
	}
}

func (v *Verdict) checkTerms(h *History) {
	var previous Write
	for _, w := range h.Writes {
		if w.Term > previous.Term {
			v.Terms++
		} else if w != previous {
			v.violate("interleaved terms", "%s wrote in term %d after %s wrote in term %d",
				w.Node, w.Term, previous.Node, previous.Term)
		}
		previous = w
	}
}

func (v *Verdict) checkSlots(h *History) {
	runs := map[int64]int{}
	for _, slot := range h.Slots {
		if runs[slot]++; runs[slot] == 2 {
			v.violate("doubled slot", "slot %d took effect twice", slot)
		}
	}
	for slot := h.FirstSlot; slot <= h.LastSlot; slot++ {
		if runs[slot] == 0 {
			v.violate("lost slot", "slot %d never took effect", slot)
		}
	}
	v.Slots = len(runs)
}

// checkExits verifies that only a poison job ended processes, and only as often as it may.
func (v *Verdict) checkExits(h *History) {
	crashes := map[*Fault]int{}
	for _, e := range h.Exits {
		f := h.faultAt(e.At)
		if !e.Poison || f == nil {
			v.violate("exit", "node %d exited at %v: %s", e.Node, e.At, e.Detail)
		} else if crashes[f]++; crashes[f] == f.MaxCrashes+1 {
			v.violate("poison", "the job at %v ended more than %d processes", f.Start, f.MaxCrashes)
		}
	}
}

// checkProgress verifies that the system recovered and that the run did any work at all.
func (v *Verdict) checkProgress(h *History) {
	for _, f := range h.Faults {
		if f.Green == 0 {
			v.violate("no recovery", "the cluster did not turn green after %s at %v", f.Name, f.Start)
		}
	}
	for _, op := range h.Ops {
		if v.Operations++; !op.OK {
			v.violate("no recovery", "the %s of %s from %v never succeeded", op.Kind, op.Client, op.Start)
		}
	}
	if min(v.Operations, v.Delivered, v.Terms, v.Slots, v.Revocations, v.CacheHits) == 0 {
		v.violate("no work", "%d operations, %d deliveries, %d terms, %d slots, %d revocations and %d cache hits were recorded",
			v.Operations, v.Delivered, v.Terms, v.Slots, v.Revocations, v.CacheHits)
	}
}
