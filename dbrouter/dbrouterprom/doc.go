// Package dbrouterprom exports the metrics of a dbrouter.Router to Prometheus.
//
//	prometheus.MustRegister(dbrouterprom.NewCollector(router, nil))
//
// The collector opens no port and does not register itself. It is a separate package so that only
// programs that use it link the Prometheus client.
//
// # Guarantees
//
//   - A scrape uses the results of the last probes and sends no query.
//   - Names and labels are stable; units are seconds and bytes. A data source is labelled with its
//     role and with host:port/database, never with a password.
//   - Series with a bounded set of labels exist from the first scrape. Unknown lag is omitted.
//
// # Not guaranteed
//
// Different processes may report different values, since each has its own pools and probes.
//
// # Failures
//
//	the Router is closed                  the last values, but ready is 0, and so are the master's
//	                                      source_up and source_share_ratio
//	two collectors with the same labels   the second Register fails: give each Router labels of its own
//	the master moves (FollowMaster)       the series of its old role end, those of its new role begin
//
// # Lifecycle and concurrency
//
// A collector has no goroutine and nothing to close; Unregister removes it. Scrapes may overlap.
//
// # Limits
//
// 10 series, and up to 16 for each data source.
package dbrouterprom
