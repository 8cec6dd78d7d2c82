// Package jobsprom exports the metrics of a jobs.Runner to Prometheus.
//
//	prometheus.MustRegister(jobsprom.NewCollector(runner, nil))
//
// All names begin with nines_jobs_. These conditions deserve alerts:
//
//	schedulers is 0                                  no recurring job starts
//	unserved_jobs is not 0                           no node can run those jobs
//	oldest_wait_seconds grows                        there are too few workers
//	kind_failures_total rises                        jobs fail permanently
//	schedule_next_timestamp_seconds is a minute old  the schedule is late, unless it is paused
//	read_timestamp_seconds is old                    the database does not respond
//
// A scrape reads Runner.Stats once and sends no query. Cluster-wide values are a few seconds old.
// Every node reports them, so aggregate them with max, not sum. Counters belong to one process and
// restart with it. While the Runner is not running, the metrics keep their last values, or are 0.
//
// Each state and outcome has a series from the first scrape. The other labels are the program's
// queues, kinds and schedules.
//
// A collector is safe for concurrent use, and has no goroutine and nothing to close.
package jobsprom
