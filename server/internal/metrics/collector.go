package metrics

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/breaker"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
)

// statsTimeout bounds the store call of a scrape.
const statsTimeout = 2 * time.Second

// Sources are the components whose state is read at every scrape.
type Sources struct {
	Store     storage.Store
	Directory *tenant.Directory
	Syncer    *tenant.Syncer   // optional
	Journal   *journal.Journal // optional
	Arbiter   *arbiter.Arbiter
	Breaker   *breaker.Breaker
	Limiter   *interceptor.Limiter
	Throttle  *interceptor.Throttle
	Streams   func() int // returns the number of open streams
	// Ready reports whether the server passes its readiness check.
	Ready func() bool
}

// scrapedMetric is a gauge or counter that is read from a snapshot.
type scrapedMetric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	read func(*snapshot) float64 // a negative value omits the metric
}

// snapshot holds the component statistics for one scrape.
type snapshot struct {
	src     *Sources
	arbiter arbiter.Stats
	journal journal.Stats
	synced  tenant.SyncStats
	tenants tenantCounts
	store   storage.Stats
}

func (s *Sources) snapshot() *snapshot {
	snap := &snapshot{src: s, arbiter: s.Arbiter.Stats(), journal: s.Journal.Stats(), tenants: countTenants(s.Directory.Table())}
	if s.Syncer != nil {
		snap.synced = s.Syncer.Stats()
	}
	return snap
}

// statsCollector exports the state of Sources to Prometheus.
type statsCollector struct {
	src    *Sources
	always []scrapedMetric // available without the store
	stored []scrapedMetric // omitted if Store.Stats fails
	up     *prometheus.Desc
}

func newStatsCollector(s *Sources) *statsCollector {
	always := append(arbiterGauges(), overloadGauges()...)
	always = append(always, platformGauges()...)
	if s.Syncer != nil {
		always = append(always, directoryGauges()...)
	}
	return &statsCollector{
		src: s, always: always, stored: storeGauges(),
		up: prometheus.NewDesc("warifu_store_up", "1 if the store responded during this scrape.", nil, nil),
	}
}

func newCounter(name, help string, read func(*snapshot) float64) scrapedMetric {
	return labelled(name, help, nil, prometheus.CounterValue, read)
}

func newGauge(name, help string, read func(*snapshot) float64) scrapedMetric {
	return labelled(name, help, nil, prometheus.GaugeValue, read)
}

func labelled(name, help string, labels prometheus.Labels, kind prometheus.ValueType, read func(*snapshot) float64) scrapedMetric {
	return scrapedMetric{prometheus.NewDesc(name, help, nil, labels), kind, read}
}

// Describe implements prometheus.Collector.
func (c *statsCollector) Describe(out chan<- *prometheus.Desc) {
	out <- c.up
	for i := range c.always {
		out <- c.always[i].desc
	}
	for i := range c.stored {
		out <- c.stored[i].desc
	}
}

// Collect implements prometheus.Collector.
func (c *statsCollector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), statsTimeout)
	defer cancel()
	snap := c.src.snapshot()
	var err error
	snap.store, err = c.src.Store.Stats(ctx)
	out <- prometheus.MustNewConstMetric(c.up, prometheus.GaugeValue, boolValue(err == nil))
	emit(out, c.always, snap)
	if err == nil {
		emit(out, c.stored, snap)
	}
}

func emit(out chan<- prometheus.Metric, gauges []scrapedMetric, snap *snapshot) {
	for i := range gauges {
		if v := gauges[i].read(snap); v >= 0 {
			out <- prometheus.MustNewConstMetric(gauges[i].desc, gauges[i].kind, v)
		}
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
