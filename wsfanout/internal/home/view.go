package home

import (
	"maps"
	"slices"
	"time"
)

// A contact is a process that counts as a member because of a protocol message, although the
// membership does not list it (R3). It expires after contactTTL if the membership reports it gone,
// and after unknownContactTTL if the membership does not know it.
const (
	contactTTL        = time.Second
	unknownContactTTL = 5 * time.Second
)

// A view is this node's opinion of the membership, and the sets derived from it.
type view struct {
	settled bool
	alive   []string // the members according to the membership, sorted
	fateOf  func(id string) Fate
	zoneOf  func(id string) string

	contacts map[string]time.Duration // the expiry time of each contact
	// for contacts that were only named as a replica, the proposer that named them
	introducedBy map[string]string

	members           []string        // alive and contacts, sorted
	viewVersion       uint64          // counts the changes of members, eligible and replicaCandidates
	eligible          []string        // members that are not draining or joining, or all if there are none
	replicaCandidates []string        // eligible members, in other zones if possible (R25)
	everSeen          map[string]bool // other processes that have been members

	aloneSince  time.Duration // when this node last became the only member
	pausedUntil time.Duration // until then, members that vanish stay in the view (R23)
}

func (v *view) init() {
	v.contacts = map[string]time.Duration{}
	v.introducedBy = map[string]string{}
	v.everSeen = map[string]bool{}
	v.fateOf = func(string) Fate { return Unknown }
}

func (n *Node) isMember(id string) bool {
	_, ok := slices.BinarySearch(n.members, id)
	return ok
}

func (n *Node) isEligible(id string) bool {
	_, ok := slices.BinarySearch(n.eligible, id)
	return ok
}

// isGone reports whether a process is known to have ended, whatever the views say (R4).
func (n *Node) isGone(id string) bool {
	f := n.fateOf(id)
	return f == Dead || f == Left || n.leftGracefully[id]
}

// mustWaitAlone reports whether this node is the only member and must not lead yet (R1, R23). The
// wait lasts Config.SoloDelay. It is skipped if all former members are known to have ended, unless
// this process has just been paused.
func (n *Node) mustWaitAlone() bool {
	if len(n.members) != 1 || n.now-n.aloneSince >= n.cfg.SoloDelay {
		return false
	}
	for id := range n.everSeen {
		if !n.isGone(id) {
			return true
		}
	}
	return len(n.everSeen) == 0 || n.now < n.pausedUntil
}

// endWaitAlone ends that wait if Config.Sole allows it, and reports whether it has done so.
func (n *Node) endWaitAlone() bool {
	if n.cfg.Sole == nil || n.now < n.pausedUntil || !n.mustWaitAlone() || !n.cfg.Sole() {
		return false
	}
	n.aloneSince = n.now - n.cfg.SoloDelay
	return true
}

// setView adopts the membership's view. The first settled view lets the partitions propose.
func (n *Node) setView(v View) {
	if v.Fate != nil {
		n.fateOf = v.Fate
	}
	n.zoneOf = v.Zone

	settles := v.Settled && !n.settled
	if settles {
		n.settled = true
		n.aloneSince = n.now
	}

	alive := slices.Clone(v.Alive)
	if !slices.Contains(alive, n.cfg.ID) {
		alive = append(alive, n.cfg.ID)
	}
	slices.Sort(alive)
	alive = slices.Compact(alive)

	// After a pause of this process, members that were evicted by a timeout stay for a while (R23).
	if n.now < n.pausedUntil {
		for _, id := range n.alive {
			if !slices.Contains(alive, id) && n.fateOf(id) == Failed {
				n.contacts[id] = n.pausedUntil
			}
		}
	}

	n.alive = alive
	n.updateMembers()
	if settles {
		for i := range n.partitions {
			n.partitions[i].maybePropose()
		}
	}
}

// noteContact counts a process as a member although the membership does not list it yet (R3). by is
// "" if the process itself sent a message, and otherwise the proposer that named it as its replica.
func (n *Node) noteContact(id, by string) {
	if id == n.cfg.ID || n.isGone(id) {
		return
	}

	_, ok := n.contacts[id]
	switch {
	case !ok && slices.Contains(n.alive, id): // It is a member already.
		return
	case by == "": // It no longer depends on a proposer that has named it.
		delete(n.introducedBy, id)
	case !ok:
		n.introducedBy[id] = by
	}

	n.contacts[id] = n.now + contactTTL
	if n.fateOf(id) == Unknown {
		n.contacts[id] = n.now + unknownContactTTL
	}

	// A contact sends a message for each partition, and updateMembers visits all partitions. It
	// therefore runs only for a new contact.
	if !ok {
		n.updateMembers()
	}
}

// viewFor returns the view to report to a proposer. It omits contacts that only this proposer has
// named, or the proposer would wait for a process that it has already dropped from its own view.
func (n *Node) viewFor(proposer string) []string {
	if len(n.introducedBy) == 0 {
		return n.members
	}
	return slices.DeleteFunc(slices.Clone(n.members), func(id string) bool { return n.introducedBy[id] == proposer && n.fateOf(id) == Unknown })
}

// dropWithdrawnContacts ends the contacts that only from has named and that are missing from its
// latest view. They leave the view at the end of the frame, because one frame can name and withdraw
// a contact once for each partition.
func (n *Node) dropWithdrawnContacts(from string, view []string) {
	for id, by := range n.introducedBy {
		if by == from && n.fateOf(id) == Unknown && !slices.Contains(view, id) {
			n.contacts[id] = n.now
		}
	}
}

// expireContacts drops the contacts that the membership now lists, and those that have expired.
func (n *Node) expireContacts() {
	changed := false
	for _, id := range slices.Sorted(maps.Keys(n.contacts)) {
		if slices.Contains(n.alive, id) {
			delete(n.contacts, id)
			delete(n.introducedBy, id)
			continue
		}

		// A contact lasts for as long as the membership knows the process as running, and at most
		// contactTTL after that. After a pause, it lasts until pausedUntil.
		switch n.fateOf(id) {
		case Alive, Suspect, Draining, Joining:
			n.contacts[id] = n.now + contactTTL
		case Left, Dead, Failed:
			if n.now >= n.pausedUntil {
				n.contacts[id] = min(n.contacts[id], n.now+contactTTL)
			}
		}

		if n.now >= n.contacts[id] {
			delete(n.contacts, id)
			delete(n.introducedBy, id)
			changed = true
		}
	}

	if changed {
		n.updateMembers()
	}
}

// updateMembers recomputes the member sets and each partition's first and second node, and notifies
// the partitions of any change.
func (n *Node) updateMembers() {
	members := slices.Clone(n.alive)
	for id := range n.contacts {
		members = append(members, id)
	}
	slices.Sort(members)
	members = slices.Compact(members)

	var eligible []string
	for _, id := range members {
		f := n.fateOf(id)
		draining := f == Draining || (id == n.cfg.ID && n.draining)
		if !draining && f != Joining {
			eligible = append(eligible, id)
		}
	}
	if len(eligible) == 0 {
		eligible = members
	}

	var added []string
	for _, id := range members {
		if id != n.cfg.ID && !n.isMember(id) {
			added = append(added, id)
		}
		if id != n.cfg.ID {
			n.everSeen[id] = true
		}
	}

	replicas := n.otherZones(eligible)
	same := slices.Equal(members, n.members) && slices.Equal(eligible, n.eligible) &&
		slices.Equal(replicas, n.replicaCandidates)
	if len(members) == 1 && len(n.members) != 1 {
		n.aloneSince = n.now
	}
	n.members = members
	n.eligible = eligible
	n.replicaCandidates = replicas
	if !same {
		n.viewVersion++
	}
	n.pruneEverSeen()

	if same {
		// A fate may have changed, and a proposal need not wait for a process that has ended.
		for i := range n.partitions {
			if p := &n.partitions[i]; p.role == preparing {
				p.collectPromises()
			}
		}
		return
	}

	hashes := hashAll(eligible)
	replicaHashes := hashAll(replicas)
	for i := range n.partitions {
		p := &n.partitions[i]
		p.first, _ = rank(p.id, eligible, hashes, n.cfg.ID)
		_, p.second = rank(p.id, replicas, replicaHashes, n.cfg.ID)
		if n.testOrder != nil {
			p.first, p.second = rankBy(n.testOrder, eligible, n.cfg.ID)
		}
	}

	for i := range n.partitions {
		n.partitions[i].viewChanged(added)
	}
}

// otherZones returns the members known to be in another zone than this node, or all of them if
// there is none (R25). Only the leader of a partition chooses its replica, so nodes need not agree.
func (n *Node) otherZones(members []string) []string {
	if n.zoneOf == nil || n.zoneOf(n.cfg.ID) == "" {
		return members
	}

	own := n.zoneOf(n.cfg.ID)
	others := slices.DeleteFunc(slices.Clone(members), func(id string) bool {
		zone := n.zoneOf(id)
		return zone == own || zone == ""
	})
	if len(others) == 0 {
		return members
	}
	return others
}

// pruneEverSeen bounds the memory spent on processes that have ended.
func (n *Node) pruneEverSeen() {
	if len(n.everSeen) < 4096 {
		return
	}
	for id := range n.everSeen {
		if !n.isMember(id) && n.isGone(id) {
			delete(n.everSeen, id)
			delete(n.leftGracefully, id)
		}
	}
}
