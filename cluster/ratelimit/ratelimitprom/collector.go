// Package ratelimitprom exports the metrics of a ratelimit.Limiter to Prometheus.
//
//	limiter, err := ratelimit.Open(ctx, ratelimit.Config{DB: db})
//	prometheus.MustRegister(ratelimitprom.NewCollector(limiter, nil))
//
// The names begin with nines_ratelimit and are stable, and no label contains a key. Alert while
// nines_ratelimit_alone is 1. A scrape sends no query. This is a separate package so that only
// programs that use it link the Prometheus client.
package ratelimitprom

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/nines-go/nines/cluster/ratelimit"
)

type collector struct {
	limiter                                                         *ratelimit.Limiter
	calls, allowedAlone, statements, failures, expired, keys, alone *prometheus.Desc
}

// NewCollector returns a collector of the metrics of limiter. The labels, which may be nil, are
// added to every metric. It panics if limiter is nil.
func NewCollector(limiter *ratelimit.Limiter, labels prometheus.Labels) prometheus.Collector {
	if limiter == nil {
		panic("ratelimitprom: NewCollector of a nil Limiter")
	}
	desc := func(name, help string, variable ...string) *prometheus.Desc {
		return prometheus.NewDesc(prometheus.BuildFQName("nines", "ratelimit", name), help, variable, labels)
	}
	return &collector{
		limiter:      limiter,
		calls:        desc("calls_total", "Calls that this node allowed or refused.", "result"),
		allowedAlone: desc("allowed_alone_total", "Allowed calls that the database did not count, because of an outage."),
		statements:   desc("statements_total", "Statements that took or returned tokens."),
		failures:     desc("failures_total", "Statements that failed or timed out."),
		expired:      desc("expired_total", "Ended windows that this node deleted from the table."),
		keys:         desc("keys", "Keys that this node remembers."),
		alone:        desc("alone", "1 while this node enforces the limits without the database."),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, out) }

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	const counter, gauge = prometheus.CounterValue, prometheus.GaugeValue
	s, alone := c.limiter.Stats(), 0.0
	if s.Alone {
		alone = 1
	}
	out <- prometheus.MustNewConstMetric(c.calls, counter, float64(s.Allowed), "allowed")
	out <- prometheus.MustNewConstMetric(c.calls, counter, float64(s.Refused), "refused")
	out <- prometheus.MustNewConstMetric(c.allowedAlone, counter, float64(s.AllowedAlone))
	out <- prometheus.MustNewConstMetric(c.statements, counter, float64(s.Statements))
	out <- prometheus.MustNewConstMetric(c.failures, counter, float64(s.Failures))
	out <- prometheus.MustNewConstMetric(c.expired, counter, float64(s.Expired))
	out <- prometheus.MustNewConstMetric(c.keys, gauge, float64(s.Keys))
	out <- prometheus.MustNewConstMetric(c.alone, gauge, alone)
}
