// Package model tests the rules of package jobs in combination, against a model of what its
// documentation promises. It has only tests:
//
//   - TestLockstep lets callers and stepping Runners act one at a time, in simulated time. After
//     each action it compares the database with the model, and whenever a Step returns, no job may
//     be left that could run. The actions include checkpoints, crashes and deploys. A seed always
//     replays the same actions.
//   - TestConcurrent lets callers and running Runners race, and then checks the recorded history.
//     A seed repeats the mix of calls but not their timing.
//   - TestPlanted and TestPlantedInHistory break each rule on purpose and expect its name back.
//   - TestRandomRunsFindErrorsInTheSource expects the first two to fail on a patched store.
//
// The repair sweep is disabled unless a process can die between two statements, so a job that only
// the sweep would release counts as stuck. The one exception is a job that supersedes a running one
// with another order key.
//
// NINES_CHAOS=1 runs many seeds. A failure prints its seed and the history that led to it:
//
//	go test ./jobs/internal/model -run 'TestLockstep/postgres' -seed 17 -seeds 1 -actions 400
package model
