// Package clusterprom provides Prometheus collectors for a cluster.Node and a config.Store. It is a
// separate package so that other programs do not link the Prometheus client.
//
//	prometheus.MustRegister(clusterprom.NewCollector(node, nil))
//
// A collector opens no port, has no goroutines and need not be closed. A scrape reads local state
// and sends no message or query. Scrapes may overlap. Each node reports its own view, so an alert
// can detect a split by comparing nodes.
//
// # Series
//
// A node has about 45 series, plus 7 for each peer. Names and labels are stable, and units are
// seconds and bytes. The member and level series exist from the first scrape.
//
// Peers are labelled by name and address, so restarts create no new series; only node_info carries
// a process ID. If two live peers share both labels, the younger is shown. A dead peer stays, with
// peer_up 0, until the Node forgets it (cluster.Config.ForgetAfter). A peer that left is removed.
//
// Before and after Run, node_ready is 0 and the other values are zero or the last known ones.
// Registering two collectors with the same labels fails.
package clusterprom
