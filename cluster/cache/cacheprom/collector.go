// Package cacheprom provides a Prometheus collector for a cache.Invalidator. It is a separate
// package so that other programs do not link the Prometheus client.
//
//	prometheus.MustRegister(cacheprom.NewInvalidatorCollector(invalidator, nil))
//
// Its six series start with nines_cache_, and have the cache's name in the label "cache". A scrape
// reads local state and sends no message.
package cacheprom

import (
	"maps"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/nines-go/nines/cluster/cache"
)

var counters = []struct {
	name, help string
	value      func(cache.InvalidatorStats) uint64
}{
	{"invalidations_sent_total", "Invalidations that this node began.", func(s cache.InvalidatorStats) uint64 { return s.Sent }},
	{"invalidations_unconfirmed_total", "Invalidations of this node that returned an error.", func(s cache.InvalidatorStats) uint64 { return s.Unconfirmed }},
	{"invalidations_received_total", "Invalidations from other nodes.", func(s cache.InvalidatorStats) uint64 { return s.Received }},
	{"flushes_total", "Times that the whole cache was emptied.", func(s cache.InvalidatorStats) uint64 { return s.Flushes }},
	{"discarded_loads_total", "Loads whose result was not cached because it may have been stale.", func(s cache.InvalidatorStats) uint64 { return s.Discarded }},
}

type collector struct {
	source   *cache.Invalidator
	counters []*prometheus.Desc
	bypassed *prometheus.Desc
}

// NewInvalidatorCollector returns a collector for inv, and panics if inv is nil. It adds labels,
// which may be nil, to every series. Collectors of different caches can share a registry.
func NewInvalidatorCollector(inv *cache.Invalidator, labels prometheus.Labels) prometheus.Collector {
	if inv == nil {
		panic("cacheprom: NewInvalidatorCollector of a nil Invalidator")
	}
	all := prometheus.Labels{"cache": strings.ToValidUTF8(inv.Stats().Name, "\uFFFD")}
	maps.Copy(all, labels)
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("nines_cache_"+name, help, nil, all)
	}
	c := &collector{source: inv, bypassed: desc("bypassed", "1 while this node must not answer from the cache.")}
	for _, m := range counters {
		c.counters = append(c.counters, desc(m.name, m.help))
	}
	return c
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range c.counters {
		out <- d
	}
	out <- c.bypassed
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	stats, bypassed := c.source.Stats(), 0.0
	for i, m := range counters {
		out <- prometheus.MustNewConstMetric(c.counters[i], prometheus.CounterValue, float64(m.value(stats)))
	}
	if stats.Bypassed {
		bypassed = 1
	}
	out <- prometheus.MustNewConstMetric(c.bypassed, prometheus.GaugeValue, bypassed)
}
