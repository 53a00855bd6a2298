package daemon

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/storage/sealed"
	"github.com/warifu/warifu/storage/sqlstore"
)

// registerMetrics registers the metrics of the components that this package creates. Package server
// registers the rest.
func (t *telemetry) registerMetrics(store *stores.Store, comps *components) error {
	errs := []error{t.registerProcess(), t.registerLogin(store), t.registerUsageScan(comps), t.registerReconciler(comps.reconciler), t.registerLeaseMonitor(comps), t.registerHistoryLoss(comps.losses), t.registry.Register(certificateCollector{t}), t.registry.Register(&poolCollector{stats: store.Pools})}
	errs = append(errs, t.registry.Register(doubtCollector{comps.doubts}))
	if s, ok := comps.store.(*sealed.Store); ok {
		errs = append(errs, t.registerEncryption(s))
	}
	return errors.Join(errs...)
}

func (t *telemetry) registerProcess() error {
	return errors.Join(t.registry.Register(collectors.NewGoCollector()), t.registry.Register(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{})))
}

func (t *telemetry) registerUsageScan(comps *components) error {
	c := comps.usageScan
	return errors.Join(
		t.counter("warifu_census_rounds_total", "Rounds of usage audits over all tenants that this server finished.", func() int64 { return c.Stats().Rounds }),
		t.counter("warifu_census_tenants_total", "Usage audits of one tenant that this server finished.", func() int64 { return c.Stats().Tenants }),
		t.counter("warifu_census_steps_total", "Store calls made by usage audits.", func() int64 { return c.Stats().Steps }),
		t.counter("warifu_census_findings_total", "Findings raised because a tenant is near a quota.", func() int64 { return c.Stats().Findings }),
		t.counter("warifu_census_failures_total", "Failed usage operations, such as auditing a tenant or saving the counters.", func() int64 { return c.Stats().Failures }),
	)
}

func (t *telemetry) registerEncryption(s *sealed.Store) error {
	return errors.Join(
		t.counter("warifu_sealed_results_total", "Results encrypted before storage.", func() int64 { return s.SealStats().Sealed }),
		t.counter("warifu_sealed_opened_total", "Results decrypted.", func() int64 { return s.SealStats().Opened }),
		t.counter("warifu_sealed_plain_bytes_total", "Total size of results before encryption.", func() int64 { return s.SealStats().PlainBytes }),
		t.counter("warifu_sealed_stored_bytes_total", "Total stored size of results after encryption.", func() int64 { return s.SealStats().StoredBytes }),
		t.counter("warifu_sealed_shredded_total", "Results omitted from a response because their data key was destroyed.", func() int64 { return s.SealStats().Shredded }),
		t.counter("warifu_sealed_unavailable_total", "Results not decrypted because an encryption key was unavailable.", func() int64 { return s.SealStats().Unavailable }),
		t.counter("warifu_sealed_unkept_total", "Completions stored without their result because an encryption key was unavailable.", func() int64 { return s.SealStats().Unkept }),
		t.counter("warifu_sealed_damaged_total", "Corrupt results that failed to decrypt although the key was available.", func() int64 { return s.SealStats().Damaged }),
	)
}

// certificateCollector exports the expiry time of the active TLS certificate, if any.
type certificateCollector struct{ t *telemetry }

var certificateDesc = prometheus.NewDesc("warifu_tls_certificate_expiry_timestamp_seconds", "Expiry time of the active TLS certificate; absent without TLS.", nil, nil)

// Describe implements prometheus.Collector.
func (certificateCollector) Describe(out chan<- *prometheus.Desc) { out <- certificateDesc }

// Collect implements prometheus.Collector.
func (c certificateCollector) Collect(out chan<- prometheus.Metric) {
	if r := c.t.tls.Load(); r != nil {
		out <- prometheus.MustNewConstMetric(certificateDesc, prometheus.GaugeValue, float64(r.Expires().Unix()))
	}
}

type poolCollector struct {
	stats func() []sqlstore.PoolStats // nil for the embedded store
}

func poolDesc(name, help string, more ...string) *prometheus.Desc {
	return prometheus.NewDesc("warifu_sql_pool_"+name, help, append([]string{"pool"}, more...), nil)
}

var (
	poolConns    = poolDesc("connections", "Database connections, by state.", "state")
	poolMax      = poolDesc("limit_connections", "Maximum number of database connections.")
	poolAcquired = poolDesc("acquired_total", "Calls that acquired a database connection.")
	poolWaited   = poolDesc("waited_total", "Calls that waited because no database connection was idle.")
	poolCanceled = poolDesc("left_total", "Calls canceled while waiting for a database connection.")
	poolWait     = poolDesc("wait_seconds_total", "Total time that calls have waited for a database connection.")
	poolOpened   = poolDesc("connections_made_total", "Database connections opened.")
)

// Describe implements prometheus.Collector.
func (*poolCollector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{poolConns, poolMax, poolAcquired, poolWaited, poolCanceled, poolWait, poolOpened} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (p *poolCollector) Collect(out chan<- prometheus.Metric) {
	if p.stats == nil {
		return
	}
	for _, s := range p.stats() {
		gauge := func(d *prometheus.Desc, v int, labels ...string) {
			out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(v), append([]string{s.Name}, labels...)...)
		}
		counter := func(d *prometheus.Desc, v float64) {
			out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, s.Name)
		}
		gauge(poolConns, s.Idle, "idle")
		gauge(poolConns, s.Used, "used")
		gauge(poolConns, s.Making, "making")
		gauge(poolMax, s.Max)
		counter(poolAcquired, float64(s.Acquired))
		counter(poolWaited, float64(s.Waited))
		counter(poolCanceled, float64(s.Left))
		counter(poolWait, s.Wait.Seconds())
		counter(poolOpened, float64(s.Made))
	}
}

func (t *telemetry) gauge(name, help string, read func() float64) error {
	return t.registry.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, read))
}

func (t *telemetry) counter(name, help string, read func() int64) error {
	return t.registry.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(read()) }))
}
