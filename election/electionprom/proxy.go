package electionprom

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/nines-go/nines/election"
)

var proxyMetrics = []struct {
	name, help string
	kind       prometheus.ValueType
	value      func(s *election.ProxyStats) float64
}{
	{"waiting", "Requests that are waiting for a leader.",
		gauge, func(s *election.ProxyStats) float64 { return float64(s.Waiting) }},
	{"streams", "Requests and upgraded connections in flight from or to other nodes.",
		gauge, func(s *election.ProxyStats) float64 { return float64(s.Streams) }},
	{"served_total", "Requests that this node served as the leader, from any node.",
		counter, func(s *election.ProxyStats) float64 { return float64(s.Served) }},
	{"forwarded_total", "Requests that were sent to another node and not refused.",
		counter, func(s *election.ProxyStats) float64 { return float64(s.Forwarded) }},
	{"waited_total", "Requests that had to wait for a leader.",
		counter, func(s *election.ProxyStats) float64 { return float64(s.Waited) }},
	{"rejected_total", "Requests that no leader accepted in time. They got status 503 and did not run.",
		counter, func(s *election.ProxyStats) float64 { return float64(s.Rejected) }},
	{"failed_total", "Forwarded requests that may have run, but whose response was lost or cut.",
		counter, func(s *election.ProxyStats) float64 { return float64(s.Failed) }},
	{"interrupted_total", "Requests and upgraded connections that ended with this node's leadership.",
		counter, func(s *election.ProxyStats) float64 { return float64(s.Interrupted) }},
}

type proxyCollector struct {
	proxy *election.Proxy
	descs []*prometheus.Desc // parallel to proxyMetrics
}

// NewProxyCollector returns a collector of a proxy's metrics, whose names begin with
// nines_election_proxy. The labels, which may be nil, are added to every metric. It panics if p is
// nil.
func NewProxyCollector(p *election.Proxy, labels prometheus.Labels) prometheus.Collector {
	if p == nil {
		panic("electionprom: NewProxyCollector of a nil Proxy")
	}
	c := &proxyCollector{proxy: p}
	for _, m := range proxyMetrics {
		c.descs = append(c.descs, prometheus.NewDesc("nines_election_proxy_"+m.name, m.help, nil, labels))
	}
	return c
}

// Describe implements prometheus.Collector.
func (c *proxyCollector) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, out) }

// Collect implements prometheus.Collector.
func (c *proxyCollector) Collect(out chan<- prometheus.Metric) {
	stats := c.proxy.Stats()
	for i, m := range proxyMetrics {
		out <- prometheus.MustNewConstMetric(c.descs[i], m.kind, m.value(&stats))
	}
}
