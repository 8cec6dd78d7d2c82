package cluster

import "context"

// RequestMember is the part of an invalidation that waits for one member.
func (n *Node) RequestMember(ctx context.Context, id string) error {
	return n.requestMember(ctx, id, "nines.test", nil)
}

// ErrMemberFailed says that a member was skipped because it has failed.
var ErrMemberFailed = errMemberAbsent
