// Package connbudget bounds what the library's parts together take from each connection pool.
//
//   - The background work of a part borrows at most two connections, each until its statement has
//     returned, or three with SideWork. The polls of all parts together run two at a time; see gate.
//   - Lease renewals and heartbeats share a connection that stays checked out; see Join.
//     On a background pool, the links keep another to themselves; see Share.KeepOwn.
//   - Work that needs a session of its own, such as a lock or a listener, calls Reserve.
//
// No reservation takes the application's last connection. A reserved connection is replaced when its
// user has lost its rights; see Pool.RetryRefused.
//
// A program may have a second pool for all of this; see Pair. Pool and Join choose it by themselves.
// Package poolwatch then looks after the first, and reports its Standing.
//
// # States of a connection
//
// A Conn is out of its pool, and in one of six states:
//
//	borrowed  It serves one call of a Pool. It has none of the marks below.
//	lane      It serves all Shares in turn, and waits in lane.idle between them (Conn.inLane).
//	own       It belongs to the lane, but waits for one Share alone (Share.own).
//	home      Its user keeps it under a reservation (Conn.Home).
//	parked    Its statement is late, and nobody waits for the result (parking.parked).
//	retired   The lane has replaced it while another Share was using it (Conn.retired).
//
// These are the transitions. "pool" is the pool itself, and "closed" ends the session.
//
//	From      To        When                                             Where
//	pool      borrowed  A statement needs a connection.                  Pool.borrow
//	borrowed  pool      Its user releases it.                            Conn.Release
//	borrowed  lane      The lane has too few, or a Share has waited.     Share.grow
//	borrowed  lane      It may do what one of the lane was refused.      budget.replace
//	borrowed  home      Its user sets Home.                              the caller of Reserve
//	lane      own       A statement succeeds after KeepOwn or SetUrgent. Share.retain
//	own       lane      Its Share uses it or is closed.                  Share.takeOwn
//	own       lane      Another Share needs it after SetUrgent.          budget.reclaim
//	lane      pool      The lane has more than it needs.                 budget.keep, Share.Close
//	lane      retired   Its database user has lost a right.              budget.replace
//	retired   closed    It is released.                                  Conn.close
//	home      pool      Its user releases it.                            Conn.Release
//	any       parked    A statement is late, and closing has a cost.     Conn.giveUp
//	any       closed    A statement is late, and closing has none.       Conn.giveUp
//	any       closed    An error or a failed cleanup has spoiled it.     Conn.End, Conn.Discard
//	parked    as before The statement and its cleanups have returned.    Conn.settle
//	parked    closed    The server responds, and waiting gains nothing.  budget.judge
//	parked    closed    No probe has had a response for too long.        budget.expire
//	parked    closed    The last Share or reservation has ended.         Share.Close, Reserve
//
// # Marks of a context
//
// Three marks of its context decide how a statement gets a connection:
//
//   - Housekeeping, Poll, UrgentPoll and Sweep set its priority at the gate, and WithTask names its
//     loop. Each of them makes it background work. Any other statement is the program's.
//   - SideWork and MixedWork say against which bound of its part it counts.
//   - OnProgramPool keeps background work off the second pool.
//
// # Late statements
//
// Every background statement runs on a Conn, from a Pool or a Share, and follows one rule:
//
//  1. The caller stops waiting at its deadline, whatever the driver does. The outcome is unknown,
//     the result is ignored, and the rest of the transaction is not sent.
//  2. The connection is parked, and serves again if the statement returns. It is closed at once
//     only if that costs neither a reservation nor a session; see Conn.giveUp.
//  3. The caller may try one replacement beside it; see Pool.awaitRoom.
//  4. A parked connection is closed when the server responds on another one and is not running
//     the statement; see budget.probe. That also finds the cause that errors name.
//     While a pooler accepts logins and queues statements, it stays; see budget.askPool.
//  5. MySQL ends its own waits for tables; see LimitLockWait.
//  6. A first statement that finds its connection closed is repeated; see Pool.Try.
package connbudget
