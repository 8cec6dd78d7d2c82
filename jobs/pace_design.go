package jobs

// The pacer
//
// A node has 100 workers by default, which suits jobs that wait for I/O. Go has no priorities, so
// 100 jobs that compute would make every other goroutine wait behind them. That includes the
// heartbeats, and the node could lose its lease. The jobs would finish no sooner for it.
//
// Nothing says in advance whether a job computes. The pacer therefore measures how long a goroutine
// waits for a processor, and lets more jobs of a kind run only while they add little to that. It
// stands between the claimer and the executor, and only under Run.
//
// # Terms
//
//   - The delay is how long a goroutine waits for a processor. A measurement (cpulag.TakeTurn)
//     yields the processor, and returns the delay and the length of the scheduler's queue.
//   - The base is the estimated delay of the process without the jobs of one kind.
//   - A paced kind has the jobs of one kind and queue, and its own limit.
//   - A held job is claimed but not started. It is running in the database and occupies a worker,
//     but its timeout has not begun.
//   - An active job is a running job that counts against the limit.
//   - A round is one measurement, after which all limits are adjusted.
//
// # The limit
//
// A limit starts at the number of processors, and never falls below it. It returns there when a
// job arrives after a second in which none of its kind has started and none is held.
//
// The jobs may raise the delay to 100 ms, or to one and a half times the base if that is more.
// Below that, the limit grows in doubling steps. Above it, the limit falls to the number of jobs
// that the measurement allows. If the jobs may have starved the process, the limit grows only once
// a second for the next 30 s.
//
// Rounds follow each other at once while they start jobs. Otherwise one is due every 25 ms while
// a job is held, and every 200 ms while a kind runs more jobs than there are processors. An idle
// pacer measures nothing.
//
// # Exceptions
//
// A limit alone would hold back jobs that do no harm, or that others wait for. So:
//
//   - Some jobs are exempt, and start at once without being counted: calls on their dedicated
//     workers, first attempts with a StartDeadline, jobs under a rate limit, and suspects. A rule
//     has chosen the time of their start. Config.NoPacing exempts all jobs.
//   - If the scheduler's queue is too short to hold half of the active jobs, most of them wait.
//     Those that are at least 200 ms old then stop being active, unless the kind may have starved
//     the process in the last 30 s.
//   - A tenant that runs no job of the kind starts one, whatever the limit. Otherwise the tenants
//     share the limit, because with one for each, ten of them could starve the process.
//   - If no job has started within the limit for a second, an extra job starts beyond it, because
//     the active jobs may be waiting for a held one.
//
// # Invariants
//
//  1. The pacer only delays starts. It never interrupts a job, so a limit that falls takes effect
//     as jobs end.
//  2. Each job that is added submits exactly one result, and pacer.workers counts it until then. A
//     held job whose context ends is dropped without running.
//  3. The held jobs of a tenant start by priority, and then in the order of their claims. They
//     only trade places with each other, so a priority delays no job of another tenant.
//  4. pacer.mu guards all paced kinds, and is taken before attemptSet.mu. It is not held during a
//     measurement.
//
// # Files
//
//	pace_pacer.go  holds and starts jobs, and runs the rounds
//	pace_kind.go   the held, active and extra jobs of one kind
//	pace_limit.go  the arithmetic of the limit
//
// claimer.claimWithFloors decides which jobs are exempt.
