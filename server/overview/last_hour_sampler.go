// Package overview keeps one server's last hour of statistics in memory: claims by tenant and
// decision, and request latency.
package overview

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/warifu/warifu/storage/claim"
)

// StepDefault is the default length of a step, the interval between two samples. With this length,
// a Series covers one hour.
const StepDefault = 30 * time.Second

// Config configures a Meter, which collects the statistics. Only Latency, Logger and Step are optional.
type Config struct {
	// Gatherer supplies the server's metrics. Gathering is expensive and calls the store, so it
	// happens only on request, and at most once per step.
	Gatherer prometheus.Gatherer
	// Latency returns an RPC method's latency histogram, which is sampled after each step. If it is
	// nil, each step gathers all metrics to find the histograms.
	Latency func(method string) prometheus.Metric
	Clock   func() time.Time
	// Pause waits, or returns the context's error.
	Pause  func(context.Context, time.Duration) error
	Logger *slog.Logger
	// Step is the sampling interval. The default is StepDefault.
	Step time.Duration
}

// sampler holds the server-wide samples that Run takes after each step.
type sampler struct {
	Config
	since time.Time

	mu struct {
		sync.Mutex
		until   time.Time
		latency latencyRing
		figures func() []Figure // gathers on its first call
	}
}

// Figure is the latest sample of one server metric.
type Figure struct {
	Name  string
	Value float64
}

// Series holds the claim counts of recent steps, oldest first.
type Series struct {
	Until time.Time
	Step  time.Duration
	// Claims is indexed by step and claim.Decision.
	Claims [Steps][Decisions]int64
	// QuotaExceeded holds the claims that a quota refused, by step. Claims leaves them out.
	QuotaExceeded [Steps]int64
}

// New validates cfg. Sampling starts with Run.
func New(cfg Config) (*Meter, error) {
	if cfg.Gatherer == nil || cfg.Clock == nil || cfg.Pause == nil || cfg.Step < 0 {
		return nil, errors.New("overview: Gatherer, Clock and Pause are required, and Step must not be negative")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg.Step = cmp.Or(cfg.Step, StepDefault)
	m := &Meter{sampler: sampler{Config: cfg, since: cfg.Clock()}}
	m.sampler.mu.until, m.sampler.mu.figures = m.sampler.since, func() []Figure { return nil }
	return m, nil
}

// Since returns the time at which counting started.
func (m *Meter) Since() time.Time { return m.sampler.since }

// Run takes a sample every Config.Step until ctx is done.
func (m *Meter) Run(ctx context.Context) error {
	for m.sampler.Pause(ctx, m.sampler.Step) == nil {
		m.step()
	}
	return nil
}

// step takes one sample. A clock change or process pause distorts the step's length, but each claim
// is still counted once.
func (m *Meter) step() {
	sm := &m.sampler
	latency := sm.sampleLatency()
	sm.mu.Lock()
	defer sm.mu.Unlock()
	sm.mu.until = sm.Clock()
	sm.mu.figures = sync.OnceValue(func() []Figure { return figures(sm.gather()) })
	sm.mu.latency.push(latency)
	m.total.ring.push(m.total.snapshot())
	for i := range m.tenants {
		t := m.tenants[i].Load()
		if t == nil {
			continue
		}
		// Stop tracking a tenant that had no claims in any retained step. A claim that is counted
		// at this very moment may be lost.
		if t.ring.push(t.snapshot()); t.ring.idle() {
			m.tenants[i].CompareAndSwap(t, nil)
		}
	}
}

// Tenant returns a tenant's claim counts, or false if the Meter's fixed-size table has no room to
// track the tenant.
func (m *Meter) Tenant(id claim.TenantID) (Series, bool) {
	t, counted := m.lookup(id, false)
	if t == nil {
		t = &counters{}
	}
	m.sampler.mu.Lock()
	defer m.sampler.mu.Unlock()
	return m.sampler.series(t), counted
}

// Server returns the counts of all tenants, the latency percentiles in seconds, and the latest
// metrics.
func (m *Meter) Server() (s Series, p50, p99 [Steps]float64, latest []Figure) {
	sm := &m.sampler
	sm.mu.Lock()
	s = sm.series(&m.total)
	p50, p99 = sm.mu.latency.quantiles()
	read := sm.mu.figures
	sm.mu.Unlock()
	return s, p50, p99, read()
}

// LatestStep returns the claim rate of all tenants, including quota refusals, and the 99th
// percentile of latency. Unlike Server, it gathers no metrics.
func (m *Meter) LatestStep() (claimsPerSecond, p99Seconds float64) {
	sm := &m.sampler
	sm.mu.Lock()
	defer sm.mu.Unlock()
	var claims int64
	for _, n := range m.total.ring.increase(Steps - 1) {
		claims += n
	}
	return float64(claims) / sm.Step.Seconds(), sm.mu.latency.quantile(Steps-1, 0.99)
}

func (sm *sampler) gather() []*dto.MetricFamily {
	families, err := sm.Gatherer.Gather()
	if err != nil { // Gather still returns partial results
		sm.Logger.Debug("cannot gather some metrics for the overview", "cause", err)
	}
	return families
}

// series copies t's counts for the retained steps. The caller must hold sm.mu.
func (sm *sampler) series(t *counters) Series {
	s := Series{Until: sm.mu.until, Step: sm.Step}
	for i, c := range t.ring.series() {
		s.Claims[i], s.QuotaExceeded[i] = [Decisions]int64(c[:]), c[Decisions]
	}
	return s
}

const breakerFamily = "warifu_breaker_state"

// figureNames selects the metrics for the overview, and maps them to Figure names.
var figureNames = map[string]string{
	"warifu_ready": "ready", "warifu_store_up": "store_up", "warifu_store_records": "store_records", "warifu_store_disk_bytes": "store_disk_bytes",
	"warifu_filter_fill_ratio": "filter_fill_ratio", "warifu_filter_keys": "filter_keys", "warifu_filter_bytes": "filter_bytes",
	"warifu_filter_skipped_reads_total": "filter_skipped_reads", "warifu_filter_passed_reads_total": "filter_passed_reads",
	"warifu_filter_false_positives_total": "filter_false_positives", "warifu_sweep_lag_seconds": "sweep_lag_seconds",
	"warifu_sweep_backlog": "sweep_backlog", "warifu_sweep_paused": "sweep_paused", "warifu_rpc_slots": "rpc_slots",
	"warifu_rpc_slots_used": "rpc_slots_used", "warifu_rpc_queued": "rpc_queued", "warifu_journal_entries": "journal_entries",
	"warifu_unprotected_runs_total": "unprotected_runs", breakerFamily: "breaker_state", "warifu_restore_open": "restore_open",
}

// figures sums each selected metric over its labels.
func figures(families []*dto.MetricFamily) []Figure {
	var all []Figure
	for _, f := range families {
		name, wanted := figureNames[f.GetName()]
		if !wanted {
			continue
		}
		sum := 0.0
		for _, m := range f.GetMetric() {
			if !isBreakerClosedGauge(f, m) {
				sum += m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
		all = append(all, Figure{Name: name, Value: sum})
	}
	return all
}

// isBreakerClosedGauge reports whether m is the gauge of the circuit breaker's "closed" state. Each
// state has a gauge, which is 1 while the breaker is in that state. Skipping "closed" makes their
// sum 1 if the breaker is open or half open, and 0 otherwise.
func isBreakerClosedGauge(f *dto.MetricFamily, m *dto.Metric) bool {
	return f.GetName() == breakerFamily && slices.ContainsFunc(m.GetLabel(), func(l *dto.LabelPair) bool {
		return l.GetName() == "state" && l.GetValue() == "closed"
	})
}
