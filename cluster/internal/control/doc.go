// Package control decides whether a node serves, and whether it has authority.
//
// A [Machine] has no goroutine, clock, lock or I/O. Its owner reports events, which only record
// evidence, and then calls [Machine.Decide] for the [Verdict] and the [Actions] that are due. The
// view comes from a [membership.Table], which is equally pure.
//
// # The other processes
//
// Decide first gives each process one state (classify.go). One table says what each state means
// for the verdict (state.go). These are the usual paths:
//
//	                   no response             it reports without a link
//	in the view  linked <-------> stalled ---------------------------> separated
//	               ^                 | failed or dead                      | failed
//	- - - - - - - -|- - - - - - - - -|- - - - - - - - - - - - - - - - - - -|- - - - - - - - -
//	outside it     | a link, from    v             a report                v
//	               | any state      lost ------------------------------> rival <---> yielded
//	               |                 | no report in the table              | no new report
//	           preceding             v                                     v
//	               |               absent <---------------------------- expiring
//	               v                 | for 12 s
//	             ended <--------- dormant
//	                 replaced or forgotten; a dead member ends instead of being absent
//
// # This node
//
// The reports of the running processes go to [serving.Decide], which selects the serving group.
// The node is then in one of these states (verdict.go):
//
//	authoritative  It is in the serving group, and no other group can be serving.
//	in doubt       It is in that group, but processes of unknown state could outnumber it, or its
//	               last exchange through the table is too old. It is ready but uses no cache.
//	passive        It is not in that group, and says so in its report. It is still ready.
//	yielding       It has been passive for yieldDelay, or since its start. It is not ready.
//
// # Safety
//
// Once [Machine.Exclusive] has succeeded, no process outside the view has authority in an epoch
// that began before the call.
//
// With a table, a node that misses a member has authority only while the table holds a recent row
// of it that is not passive. A node that reads the table therefore sees every other node that can
// have authority; presence.go explains when a node may stop writing. Without a table, authority
// needs a majority of the members, which only one side can have. The package's simulation checks
// this, and lists the exceptions.
package control
