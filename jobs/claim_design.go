package jobs

// The claimer
//
// The claimer takes ready jobs from the database for the free workers of this process. In the
// simple case, that is one claim for each queue, after a wake-up or a poll. The rest of its code
// serves policies for the cases in which that would be unfair, slow or unsafe. Each policy has its
// own state, and does nothing until its case arises.
//
// # Terms
//
//   - A claim is one call of store.Claims.Claim. It makes ready jobs of one queue running, with
//     this process as their owner.
//   - A round is one call of claimer.round. It returns the time until the next one, and a wake-up
//     ends that wait early.
//   - A queue is open if it has a free worker, is not paused, is not throttled, and has a kind that
//     this node does not leave to its peers. It is throttled while its rate limit is known to be
//     used up.
//   - A pass is one visit to each open queue (queuePass). It usually takes one round.
//   - A backlog is the assumption that ready jobs wait for a free worker (executor.backlog). While
//     it holds, the end of each attempt wakes the claimer.
//   - A call is a job of Runner.Every or Runner.Cron.
//   - A suspect is a job that may have crashed its process (rescue_crash.go).
//   - A turn is a tenant's place in the rotation of a queue.
//   - A floor is the place in the index at which a claim begins its scan.
//
// # A round
//
// A round takes these steps in order. Steps 2, 4 and 6 can end it early, and so can any error.
//
//  1. Lost claims. A claim can commit although its response is lost, and its jobs then have no
//     worker. After a failed claim, and otherwise once per lease, the claimer returns the jobs to
//     their queues that it owns in the database but does not run.
//  2. The lease. Without it the claimer claims nothing, because other nodes may take its jobs.
//  3. Handoff. If the database refuses the workers' pool, the claimer finds the healthy peers. All
//     later steps leave out the kinds that those can run.
//  4. Isolation. If a suspect is due, the claimer pauses, starts the suspect alone, and pauses
//     again. No other job is claimed meanwhile, not even a call.
//  5. Bypass. If the default queue is behind, the claimer searches for calls and claims them first.
//     If a call may be waiting for a worker or a limit of that queue, step 6 skips the queue, so
//     that the call gets the next start.
//  6. The pass. Each open queue gets claims for its free workers, in equal shares of its tenants.
//     visitQueue limits them to claimBatch jobs in all, and judges from their result whether jobs
//     are left. A round that runs out of time leaves the other queues to the next one.
//  7. The next round. The claimer records whether there is a backlog. It waits for the shortest
//     time that a policy needs, and for at most Config.Poll. It leaves out those polls while the
//     promoter finds the Runner idle (promote_idle.go).
//
// Two further policies only make step 6 cheaper. A tenant scan remembers which tenants cannot run,
// and floors skip the dead index entries that an old snapshot keeps. Both can hide a ready job, so
// both expire, and both shorten the wait of step 7 to that time.
//
// Runner.Step has no loop, and uses only the claims of step 6 and those of suspects; see stepRound.
// It must leave no ready job, so it uses neither tenant scans nor floors.
//
// # Invariants
//
//  1. One goroutine owns the claimer, so at most one claim is in flight. The search for lost claims
//     relies on that.
//  2. Every claim goes through claimWithFloors, which registers all of its jobs in the attemptSet
//     before it starts any. If the lease was lost during the claim, they are cancelled at once.
//  3. Shutdown does not interrupt a claim, which could commit and leave its jobs without a worker.
//  4. Each claim enforces pauses, rate limits and cluster limits in SQL. What the claimer remembers
//     of them only saves claims that would find nothing.
//  5. A backlog is assumed from before a round's ordinary claims until they show that there is
//     none, so that a worker which becomes free meanwhile wakes the loop. With Config.ClaimInterval
//     it is assumed only if the last round has found one. A round that finds a backlog without
//     having assumed it is followed by another at once instead.
//  6. No policy takes all starts. Other jobs get a round between two suspects. Where calls compete
//     with other jobs for a limit or for the workers, the two alternate.
//
// # Files
//
//	claim_claimer.go     the state, a single claim, throttled queues and lost claims
//	claim_round.go       the loop, the order of the steps, and steps 2, 6 and 7
//	claim_handoff.go     step 3
//	claim_isolation.go   step 4
//	claim_bypass.go      step 5
//	claim_tenants.go     step 6: the rotation and the shares of the tenants
//	claim_tenantscan.go  step 6: skipping the tenants that cannot run
//	claim_floors.go      step 6: skipping dead index entries
//
// The notify_*.go files decide when the claimer is woken. A claimed job goes to the pacer
// (pace_design.go). The statements are in claim.go, rate.go and tenant.go of package store.
