package overview

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/claim"
)

// A Meter keeps the last hour of claim counts as Steps (120) sampling steps of 30 s, oldest first.

// push takes running totals. series returns the increase in each of the last Steps steps.
func TestRingKeepsTheIncrementsOfTheLatestSteps(t *testing.T) {
	t.Parallel()
	var r ring
	if r.series() != [Steps]counts{} {
		t.Error("an empty ring has nonzero counts")
	}
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	var totals counts
	var increments []counts
	for range 3*Steps + rng.IntN(Steps) {
		var c counts
		for d := range c {
			c[d] = rng.Int64N(3)
			totals[d] += c[d]
		}
		increments = append(increments, c)
		r.push(totals)
		want := slices.Clone(increments[max(0, len(increments)-Steps):])
		got := r.series()
		if !slices.Equal(got[Steps-len(want):], want) || len(want) < Steps && got[0] != (counts{}) {
			t.Fatalf("after %d steps: %v, want %v", len(increments), got, want)
		}
	}
}

func TestQuantileInterpolatesObservationsSinceTheLastSample(t *testing.T) {
	t.Parallel()
	bounds := []float64{1, 2, 4}
	none := &histogram{}
	// A histogram is {bucket bounds, cumulative counts, total count}.
	for name, row := range map[string]struct {
		h, before *histogram
		q, want   float64
	}{
		"no observations":             {none, none, 0.5, 0},
		"all in the first bucket":     {&histogram{bounds, []uint64{10, 10, 10}, 10}, none, 0.5, 0.5},
		"in the second bucket":        {&histogram{bounds, []uint64{5, 10, 10}, 10}, none, 0.75, 1.5},
		"above the last bound":        {&histogram{bounds, []uint64{0, 0, 0}, 10}, none, 0.5, 4},
		"only new observations count": {&histogram{bounds, []uint64{10, 10, 20}, 20}, &histogram{bounds, []uint64{10, 10, 10}, 10}, 0.5, 3},
		"no new observations":         {&histogram{bounds, []uint64{10, 10, 10}, 10}, &histogram{bounds, []uint64{10, 10, 10}, 10}, 0.5, 0},
		"histogram was reset":         {&histogram{bounds, []uint64{1, 1, 1}, 1}, &histogram{bounds, []uint64{10, 10, 10}, 10}, 0.5, 0},
	} {
		if got := row.h.quantile(row.before, row.q); math.Abs(got-row.want) > 1e-9 {
			t.Errorf("%s: quantile = %v, want %v", name, got, row.want)
		}
	}
}

// newSteppedMeter returns a meter and a function that ends its current 30 s sampling step.
func newSteppedMeter(t *testing.T, gatherer prometheus.Gatherer) (*Meter, func()) {
	t.Helper()
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	m, err := New(Config{Gatherer: gatherer, Clock: func() time.Time { return now }, Pause: func(context.Context, time.Duration) error { return context.Canceled }})
	if err != nil {
		t.Fatal(err)
	}
	return m, func() { now = now.Add(StepDefault); m.step() }
}

func TestTenantSeesItsOwnClaimsAndServerSeesAll(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	latency := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: durationFamily, Buckets: []float64{.001, .01, .1}}, []string{"method"})
	up := prometheus.NewGauge(prometheus.GaugeOpts{Name: "warifu_store_up"})
	hidden := prometheus.NewGauge(prometheus.GaugeOpts{Name: "warifu_secret"})
	registry.MustRegister(latency, up, hidden)
	m, step := newSteppedMeter(t, registry)
	m.Add(1, claim.Granted, 2)
	m.Add(2, claim.Duplicate, 200)
	latency.WithLabelValues("Claim").Observe(.005)
	latency.WithLabelValues("ListClaims").Observe(5)
	step()
	m.Add(1, claim.Granted, 1)
	up.Set(1)
	step()
	got, counted := m.Tenant(1)
	if last := got.Claims[Steps-2:]; !counted || last[0] != ([Decisions]int64{claim.Granted: 2}) || last[1] != ([Decisions]int64{claim.Granted: 1}) || got.Step != StepDefault {
		t.Errorf("tenant 1's last two steps = %v, want 2 grants and then 1, in steps of the default length", last)
	}
	if got, counted := m.Tenant(3); !counted || got.Claims != [Steps][Decisions]int64{} {
		t.Error("an idle tenant is untracked or has claims, want tracked with none")
	}
	all, p50, p99, figures := m.Server()
	if last := all.Claims[Steps-2:]; last[0] != ([Decisions]int64{claim.Granted: 2, claim.Duplicate: 200}) || last[1] != ([Decisions]int64{claim.Granted: 1}) {
		t.Errorf("server's last two steps = %v, want 2 grants and 200 duplicates, then 1 grant", last)
	}
	if p50[Steps-2] < .001 || p99[Steps-2] > .01 || p50[Steps-1] != 0 {
		t.Errorf("p50 = %v, p99 = %v, want 1-10 ms (ListClaims is excluded), then 0", p50[Steps-2:], p99[Steps-2:])
	}
	if !slices.Equal(figures, []Figure{{"store_up", 1}}) {
		t.Errorf("figures = %v, want only store_up = 1", figures)
	}
}

// The breaker exports one gauge per state, and exactly one of them is 1.
func TestBreakerFigureIsOneUnlessTheBreakerIsClosed(t *testing.T) {
	t.Parallel()
	for state, want := range map[string]float64{"closed": 0, "half_open": 1, "open": 1} {
		registry := prometheus.NewRegistry()
		states := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: breakerFamily}, []string{"state"})
		registry.MustRegister(states)
		for _, each := range []string{"closed", "half_open", "open"} {
			states.WithLabelValues(each).Set(0)
		}
		states.WithLabelValues(state).Set(1)
		m, step := newSteppedMeter(t, registry)
		step()
		if _, _, _, figures := m.Server(); !slices.Equal(figures, []Figure{{"breaker_state", want}}) {
			t.Errorf("breaker %s: figures = %v, want breaker_state = %v", state, figures, want)
		}
	}
}

func TestConcurrentReaderSeesClaimsAndLatencyInTheSameStep(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	latency := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: durationFamily, Buckets: []float64{.01}}, []string{"method"})
	registry.MustRegister(latency)
	m, step := newSteppedMeter(t, registry)
	var stepping sync.WaitGroup
	ended := make(chan struct{})
	stepping.Go(func() {
		defer close(ended)
		for i := range 1000 {
			if i%2 == 0 {
				m.Add(1, claim.Granted, 1)
				latency.WithLabelValues("Claim").Observe(.005)
			}
			step()
		}
	})
	defer stepping.Wait()
	for {
		all, p50, _, _ := m.Server()
		for i := range all.Claims {
			if (all.Claims[i][claim.Granted] > 0) != (p50[i] > 0) {
				t.Fatalf("step %d has %d claims and p50 = %v s, want both zero or both nonzero", i, all.Claims[i][claim.Granted], p50[i])
			}
		}
		select {
		case <-ended:
			return
		default:
		}
	}
}

func TestTenantsBeyondTheLimitCountOnlyInTheServerTotal(t *testing.T) {
	t.Parallel()
	m, step := newSteppedMeter(t, prometheus.NewRegistry())
	const many = 4 * tenantsMax
	var counting sync.WaitGroup
	for range 4 {
		counting.Go(func() {
			for id := range claim.TenantID(many) {
				m.Add(id+1, claim.Granted, 1)
			}
		})
	}
	counting.Wait()
	step()
	tracked := 0
	for id := range claim.TenantID(many) {
		got, counted := m.Tenant(id + 1)
		want := int64(0)
		if counted {
			tracked++
			want = 4
		}
		if n := got.Claims[Steps-1][claim.Granted]; n != want {
			t.Fatalf("tenant %d (tracked: %v) has %d grants, want %d", id+1, counted, n, want)
		}
	}
	if tracked < tenantsMax*9/10 || tracked > tenantsMax {
		t.Errorf("%d tenants are tracked, want 90-100%% of %d", tracked, tenantsMax)
	}
	if all, _, _, _ := m.Server(); all.Claims[Steps-1][claim.Granted] != 4*many {
		t.Errorf("server total = %d grants, want %d", all.Claims[Steps-1][claim.Granted], 4*many)
	}
}

// A tenant that returns starts from zero, and does not inherit another tenant's counts.
func TestTenantIdleForAnHourFreesItsSlot(t *testing.T) {
	t.Parallel()
	m, step := newSteppedMeter(t, prometheus.NewRegistry())
	const activeTenant = 1
	for id := claim.TenantID(activeTenant); id <= 3*tenantsMax; id++ {
		m.Add(id, claim.Granted, 1)
	}
	uncounted := func() (n int) {
		for id := claim.TenantID(activeTenant); id <= 3*tenantsMax; id++ {
			if _, counted := m.Tenant(id); !counted {
				n++
			}
		}
		return n
	}
	before := uncounted()
	for range Steps + 1 {
		m.Add(activeTenant, claim.Duplicate, 1)
		step()
	}
	if after := uncounted(); before < tenantsMax || after != 0 {
		t.Errorf("untracked tenants = %d, and %d an hour later; want at least %d, then 0", before, after, tenantsMax)
	}
	m.Add(7, claim.Granted, 5)
	step()
	for id, want := range map[claim.TenantID][Decisions]int64{7: {claim.Granted: 5}, activeTenant: {}, 8: {}} {
		got, _ := m.Tenant(id)
		if got.Claims[Steps-1] != want {
			t.Errorf("tenant %d's last step = %v, want %v", id, got.Claims[Steps-1], want)
		}
	}
	if got, _ := m.Tenant(activeTenant); got.Claims[Steps-2] != ([Decisions]int64{claim.Duplicate: 1}) {
		t.Errorf("the active tenant's previous step = %v, want 1 duplicate", got.Claims[Steps-2])
	}
}

// The test pauses Add for over an hour between taking the slot and counting the claim.
func TestNewSlotIsNotFreedBeforeItsFirstClaimIsCounted(t *testing.T) {
	t.Parallel()
	m, step := newSteppedMeter(t, prometheus.NewRegistry())
	slot, _ := m.lookup(1, true)
	for range Steps + 2 {
		step()
	}
	slot.current[claim.Granted].Add(1)
	step()
	if got, _ := m.Tenant(1); got.Claims[Steps-1] != ([Decisions]int64{claim.Granted: 1}) {
		t.Errorf("last step = %v, want 1 grant", got.Claims[Steps-1])
	}
}

func TestClaimsAreCountedOnceWhenTheClockJumps(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	m, err := New(Config{Gatherer: prometheus.NewRegistry(), Clock: func() time.Time { return now }, Pause: func(context.Context, time.Duration) error { return context.Canceled }})
	if err != nil {
		t.Fatal(err)
	}
	start := now
	for i, jump := range []time.Duration{StepDefault, -time.Hour, 3 * time.Hour, 0} {
		now = now.Add(jump)
		m.Add(1, claim.Granted, i+1)
		m.step()
		got, _ := m.Tenant(1)
		if got.Claims[Steps-1] != ([Decisions]int64{claim.Granted: int64(i + 1)}) || !got.Until.Equal(now) {
			t.Errorf("after a jump of %v: last step = %v until %v, want %d grants until %v", jump, got.Claims[Steps-1], got.Until, i+1, now)
		}
	}
	if !m.Since().Equal(start) {
		t.Errorf("Since() = %v, want %v", m.Since(), start)
	}
}

func TestRunEndsAStepAfterEachPauseUntilCanceled(t *testing.T) {
	t.Parallel()
	pauses := 0
	m, err := New(Config{Gatherer: prometheus.NewRegistry(), Clock: time.Now, Step: time.Minute, Pause: func(_ context.Context, d time.Duration) error {
		if pauses++; d != time.Minute || pauses > 3 {
			return context.Canceled
		}
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	m.Add(1, claim.Granted, 1)
	if err := m.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got, _ := m.Tenant(1); got.Claims[Steps-3][claim.Granted] != 1 {
		t.Error("the grant is not three steps old after three pauses")
	}
	if _, err := New(Config{}); err == nil {
		t.Error("New accepted an empty Config")
	}
}

func TestClaimsAreCountedWhenGatheringMetricsFails(t *testing.T) {
	t.Parallel()
	m, step := newSteppedMeter(t, prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return nil, errors.New("away") }))
	m.Add(1, claim.Granted, 1)
	step()
	if got, _ := m.Tenant(1); got.Claims[Steps-1][claim.Granted] != 1 {
		t.Error("the last step does not have the 1 grant that was added")
	}
}

func BenchmarkParallelAddForOneTenant(b *testing.B) {
	m, err := New(Config{Gatherer: prometheus.NewRegistry(), Clock: time.Now, Pause: func(context.Context, time.Duration) error { return nil }})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	b.RunParallel(func(p *testing.PB) {
		for p.Next() {
			m.Add(7, claim.Granted, 1)
		}
	})
}

func TestMetricsAreGatheredOnRequestAndOncePerStep(t *testing.T) {
	t.Parallel()
	gathered := 0
	m, step := newSteppedMeter(t, prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { gathered++; return nil, nil }))
	latency := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: durationFamily, Buckets: []float64{.001, .01, .1}}, []string{"method"})
	m.sampler.Latency = func(method string) prometheus.Metric { return latency.WithLabelValues(method).(prometheus.Metric) }
	for round := range 2 {
		step()
		m.Add(1, claim.Granted, 60)
		latency.WithLabelValues("BatchClaim").Observe(.05)
		step()
		// 60 claims in a step of 30 s are 2 per second.
		if rate, p99 := m.LatestStep(); rate != 2 || p99 <= .01 || p99 > .1 || gathered != round {
			t.Errorf("%v claims/s, p99 %v s, %d Gather calls; want 2 claims/s, 10-100 ms, %d calls", rate, p99, gathered, round)
		}
		m.Server()
		m.Server()
		if gathered != round+1 {
			t.Errorf("%d Gather calls after requests in %d steps, want one per step", gathered, round+1)
		}
	}
}
