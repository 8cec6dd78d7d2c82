// Package kvprom exports the metrics of a kv.Store to Prometheus.
//
//	values, err := kv.Open(ctx, kv.Config{DB: db})
//	prometheus.MustRegister(kvprom.NewCollector(values, nil))
//
// The names begin with nines_kv and are stable. A rising nines_kv_failures_total deserves an alert.
// A scrape sends no query. This is a separate package so that only programs that use it link the
// Prometheus client.
package kvprom

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/nines-go/nines/cluster/kv"
)

type collector struct {
	store                                    *kv.Store
	reads, misses, writes, failures, expired *prometheus.Desc
}

// NewCollector returns a collector of the metrics of store, which cover all of its namespaces. The
// labels, which may be nil, are added to every metric. It panics if store is nil.
func NewCollector(store *kv.Store, labels prometheus.Labels) prometheus.Collector {
	if store == nil {
		panic("kvprom: NewCollector of a nil Store")
	}
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(prometheus.BuildFQName("nines", "kv", name), help, nil, labels)
	}
	return &collector{
		store:    store,
		reads:    desc("reads_total", "Calls of Get and Take."),
		misses:   desc("misses_total", "Calls of Get and Take that found no value."),
		writes:   desc("writes_total", "Calls of Set, Add, CompareAndSwap and Delete."),
		failures: desc("failures_total", "Calls that failed in the database."),
		expired:  desc("expired_total", "Expired values that this node deleted."),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, out) }

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	s := c.store.Stats()
	for desc, n := range map[*prometheus.Desc]int64{
		c.reads: s.Reads, c.misses: s.Misses, c.writes: s.Writes, c.failures: s.Failures, c.expired: s.Expired,
	} {
		out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n))
	}
}
