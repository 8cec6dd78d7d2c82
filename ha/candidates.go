package ha

import (
	"slices"

	"github.com/nines-go/nines/cluster"
)

// candidateTag is "no" for a member that must not lead; see election.Config.NonCandidate.
const candidateTag = "election.candidate"

// candidates is the cluster as the elector sees it. A member without a Proxy, such as a worker, is
// no candidate while a candidate has one, because it could not serve the forwarded requests.
type candidates struct {
	*cluster.Node
	// proxyTag is the tag whose value, "yes" or "no", says whether a member has a Proxy. A node that
	// has no room for another tag remains a candidate.
	proxyTag string
}

// SetProxied announces whether this node's elector has a Proxy. Elector.Proxy calls it.
func (c candidates) SetProxied(proxied bool) {
	value := "no"
	if proxied {
		value = "yes"
	}
	_ = c.SetTag(c.proxyTag, value)
}

// Tag returns a member's tag. It reports a member without a Proxy as no candidate, for as long as
// there is a candidate that has one.
func (c candidates) Tag(id, key string) string {
	if key == candidateTag && c.Node.Tag(id, c.proxyTag) == "no" && slices.ContainsFunc(c.Alive(), c.canServe) {
		return "no"
	}
	return c.Node.Tag(id, key)
}

// canServe reports whether a member is a candidate that has a Proxy.
func (c candidates) canServe(id string) bool {
	return c.Node.Tag(id, c.proxyTag) == "yes" && c.Node.Tag(id, candidateTag) != "no"
}
