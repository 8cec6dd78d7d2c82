// Package election picks one leader among the nodes of a cluster, and provides a mutex across
// processes. Both are leases in the application's SQL database.
//
//	e, err := election.New(election.Config{Members: node, DB: db})
//	if err != nil {
//		return err
//	}
//	go e.Run(context.Background())
//	defer e.Shutdown(context.Background())
//
//	return e.Lead(ctx, func(ctx context.Context, term uint64) error {
//		return sendDigests(ctx) // runs on one node; ctx ends with the leadership
//	})
//
// Each leadership has a number, the term. [Elector.Commit] fences a transaction with a term, so
// that it cannot commit after a later term has begun. Work that consists only of such transactions
// belongs in [Elector.LeadFenced], which resumes on another node right after a crash.
// [Elector.Lead] first waits until the old leader's lease has expired.
//
// [Mutex] guards a critical section and needs no cluster. [Elector.Proxy] forwards HTTP requests to
// the leader, which makes a server active on one node and standby on the others.
//
// # Guarantees
//
//   - All commits fenced with one term precede those fenced with a later term. This does not depend
//     on clocks, the network or the cluster's view.
//   - At most one node is inside Lead with a live context, given one writable master and clock
//     rates within 16% of each other.
//   - Terms increase with each leadership.
//
// A request to another system can still arrive after its sender was replaced, so pass the term
// along and check it there. Without Config.DB, leadership is advisory and two nodes may lead at
// once.
//
// # Lifecycle
//
// New does no I/O. Run creates the tables and reserves its connections. Cancelling
// its context acts like a crash. To hand over at once, call Shutdown before the cluster node shuts
// down. All methods are safe for concurrent use.
//
// The [guide] shows the common tasks, and the [reference] describes failures and database settings.
// Package electiontest has test helpers, and package electionprom has metrics.
//
// [guide]: https://github.com/nines-go/nines/blob/main/docs/election.md
// [reference]: https://github.com/nines-go/nines/blob/main/docs/reference/election.md
package election
