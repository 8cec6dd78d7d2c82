// Package membership decides the state of each cluster member from the evidence that a node has.
//
// A [Table] is a pure state machine without goroutines, clocks or I/O. Its owner serializes the
// calls, reports events from gossip, links and peers, and then calls [Table.Refresh].
//
//	           link down              silence or no link
//	alive <----------------> suspect --------------------> failed
//	  ^         link up         |                           |  ^
//	  |                         |   unrefuted refusal       v  | Refute
//	  |                         +-------------------------> dead
//	  +----------- link up, from failed or dead
//
// A graceful leave moves any state to left, which is the only final state.
package membership
