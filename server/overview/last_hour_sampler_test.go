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

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// TestRing: each step has what came within it, and after Steps it is forgotten.
func TestRing(t *testing.T) {
	t.Parallel()
	var r ring
	if r.series() != [Steps]counts{} {
		t.Error("an empty ring counts something")
	}
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	var now counts
	var came []counts
	for range 3*Steps + rng.IntN(Steps) {
		var c counts
		for d := range c {
			c[d] = rng.Int64N(3)
			now[d] += c[d]
		}
		came = append(came, c)
		r.push(now)
		want := slices.Clone(came[max(0, len(came)-Steps):])
		got := r.series()
		if !slices.Equal(got[Steps-len(want):], want) || len(want) < Steps && got[0] != (counts{}) {
			t.Fatalf("after %d steps: %v, want %v", len(came), got, want)
		}
	}
}

func TestQuantile(t *testing.T) {
	t.Parallel()
	bounds := []float64{1, 2, 4}
	none := &histogram{}
	for name, row := range map[string]struct {
		h, before *histogram
		q, want   float64
	}{
		"none":              {none, none, 0.5, 0},
		"evenly in one":     {&histogram{bounds, []uint64{10, 10, 10}, 10}, none, 0.5, 0.5},
		"in the second":     {&histogram{bounds, []uint64{5, 10, 10}, 10}, none, 0.75, 1.5},
		"beyond the last":   {&histogram{bounds, []uint64{0, 0, 0}, 10}, none, 0.5, 4},
		"only the new ones": {&histogram{bounds, []uint64{10, 10, 20}, 20}, &histogram{bounds, []uint64{10, 10, 10}, 10}, 0.5, 3},
		"nothing new":       {&histogram{bounds, []uint64{10, 10, 10}, 10}, &histogram{bounds, []uint64{10, 10, 10}, 10}, 0.5, 0},
		"started anew":      {&histogram{bounds, []uint64{1, 1, 1}, 1}, &histogram{bounds, []uint64{10, 10, 10}, 10}, 0.5, 0},
	} {
		if got := row.h.quantile(row.before, row.q); math.Abs(got-row.want) > 1e-9 {
			t.Errorf("%s: %v, want %v", name, got, row.want)
		}
	}
}

// stepped is a meter whose steps end when a test says so.
func stepped(t *testing.T, gatherer prometheus.Gatherer) (*Meter, func()) {
	t.Helper()
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	m, err := New(Config{Gatherer: gatherer, Clock: func() time.Time { return now }, Pause: func(context.Context, time.Duration) error { return context.Canceled }})
	if err != nil {
		t.Fatal(err)
	}
	return m, func() { now = now.Add(StepDefault); m.step() }
}

// TestSeries: a tenant sees its own claims in the step that they came in, and the server
// all of them.
func TestSeries(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	times := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: durationFamily, Buckets: []float64{.001, .01, .1}}, []string{"method"})
	up := prometheus.NewGauge(prometheus.GaugeOpts{Name: "warifu_store_up"})
	hidden := prometheus.NewGauge(prometheus.GaugeOpts{Name: "warifu_secret"})
	registry.MustRegister(times, up, hidden)
	m, step := stepped(t, registry)
	m.Add(1, claim.Granted, 2)
	m.Add(2, claim.Duplicate, 200)
	times.WithLabelValues("Claim").Observe(.005)
	times.WithLabelValues("ListClaims").Observe(5)
	step()
	m.Add(1, claim.Granted, 1)
	up.Set(1)
	step()
	got, counted := m.Tenant(1)
	if last := got.Claims[Steps-2:]; !counted || last[0] != ([Decisions]int64{claim.Granted: 2}) || last[1] != ([Decisions]int64{claim.Granted: 1}) || got.Step != StepDefault {
		t.Errorf("%v", last)
	}
	if got, counted := m.Tenant(3); !counted || got.Claims != [Steps][Decisions]int64{} {
		t.Error("a tenant that claimed nothing has claims")
	}
	all, p50, p99, now := m.Server()
	if last := all.Claims[Steps-2:]; last[0] != ([Decisions]int64{claim.Granted: 2, claim.Duplicate: 200}) || last[1] != ([Decisions]int64{claim.Granted: 1}) {
		t.Errorf("%v", last)
	}
	if p50[Steps-2] < .001 || p99[Steps-2] > .01 || p50[Steps-1] != 0 {
		t.Errorf("%v %v", p50[Steps-2:], p99[Steps-2:])
	}
	if !slices.Equal(now, []Figure{{"store_up", 1}}) {
		t.Errorf("%v", now)
	}
}

// TestBreakerFigure: of gauges of which one is always 1, the figure is whether it is
// another than the good one.
func TestBreakerFigure(t *testing.T) {
	t.Parallel()
	for state, want := range map[string]float64{"closed": 0, "half_open": 1, "open": 1} {
		registry := prometheus.NewRegistry()
		states := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: breakerFamily}, []string{"state"})
		registry.MustRegister(states)
		for _, each := range []string{"closed", "half_open", "open"} {
			states.WithLabelValues(each).Set(0)
		}
		states.WithLabelValues(state).Set(1)
		m, step := stepped(t, registry)
		step()
		if _, _, _, now := m.Server(); !slices.Equal(now, []Figure{{"breaker_state", want}}) {
			t.Errorf("%s: %v, want %v", state, now, want)
		}
	}
}

// TestOneStep: whoever looks while steps end sees claims and their times in the same ones.
func TestOneStep(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	times := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: durationFamily, Buckets: []float64{.01}}, []string{"method"})
	registry.MustRegister(times)
	m, step := stepped(t, registry)
	var stepping sync.WaitGroup
	ended := make(chan struct{})
	stepping.Go(func() {
		defer close(ended)
		for i := range 1000 {
			if i%2 == 0 {
				m.Add(1, claim.Granted, 1)
				times.WithLabelValues("Claim").Observe(.005)
			}
			step()
		}
	})
	defer stepping.Wait()
	for {
		all, p50, _, _ := m.Server()
		for i := range all.Claims {
			if (all.Claims[i][claim.Granted] > 0) != (p50[i] > 0) {
				t.Fatalf("step %d has %d claims, and half of them took %v s", i, all.Claims[i][claim.Granted], p50[i])
			}
		}
		select {
		case <-ended:
			return
		default:
		}
	}
}

// TestManyTenants: those that find no place are told so, and counted in the whole.
func TestManyTenants(t *testing.T) {
	t.Parallel()
	m, step := stepped(t, prometheus.NewRegistry())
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
	placed := 0
	for id := range claim.TenantID(many) {
		got, counted := m.Tenant(id + 1)
		want := int64(0)
		if counted {
			placed++
			want = 4
		}
		if n := got.Claims[Steps-1][claim.Granted]; n != want {
			t.Fatalf("tenant %d, counted %v: %d", id+1, counted, n)
		}
	}
	if placed < tenantsMax*9/10 || placed > tenantsMax {
		t.Errorf("%d tenants have a place", placed)
	}
	if all, _, _, _ := m.Server(); all.Claims[Steps-1][claim.Granted] != 4*many {
		t.Errorf("%d in all", all.Claims[Steps-1][claim.Granted])
	}
}

// TestRun: a step ends after each pause, until the context does.
// TestPlacesBecomeFree: whoever claims nothing for an hour makes room, is counted anew
// when they come back, and takes nobody's counts along.
func TestPlacesBecomeFree(t *testing.T) {
	t.Parallel()
	m, step := stepped(t, prometheus.NewRegistry())
	const stays = 1
	for id := claim.TenantID(stays); id <= 3*tenantsMax; id++ {
		m.Add(id, claim.Granted, 1)
	}
	uncounted := func() (n int) {
		for id := claim.TenantID(stays); id <= 3*tenantsMax; id++ {
			if _, counted := m.Tenant(id); !counted {
				n++
			}
		}
		return n
	}
	before := uncounted()
	for range Steps + 1 {
		m.Add(stays, claim.Duplicate, 1)
		step()
	}
	if after := uncounted(); before < tenantsMax || after != 0 {
		t.Errorf("%d had no place, and an hour later %d", before, after)
	}
	m.Add(7, claim.Granted, 5)
	step()
	for id, want := range map[claim.TenantID][Decisions]int64{7: {claim.Granted: 5}, stays: {}, 8: {}} {
		got, _ := m.Tenant(id)
		if got.Claims[Steps-1] != want {
			t.Errorf("tenant %d: %v", id, got.Claims[Steps-1])
		}
	}
	if got, _ := m.Tenant(stays); got.Claims[Steps-2] != ([Decisions]int64{claim.Duplicate: 1}) {
		t.Errorf("who went on claiming: %v", got.Claims[Steps-2])
	}
}

// TestFirstClaim: a place that was taken is not taken away before its first claim is
// counted.
func TestFirstClaim(t *testing.T) {
	t.Parallel()
	m, step := stepped(t, prometheus.NewRegistry())
	place, _ := m.lookup(1, true)
	for range Steps + 2 {
		step()
	}
	place.current[claim.Granted].Add(1)
	step()
	if got, _ := m.Tenant(1); got.Claims[Steps-1] != ([Decisions]int64{claim.Granted: 1}) {
		t.Errorf("%v", got.Claims[Steps-1])
	}
}

// TestClockJumps: whatever the clock does, what was counted is in one step, once.
func TestClockJumps(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	m, err := New(Config{Gatherer: prometheus.NewRegistry(), Clock: func() time.Time { return now }, Pause: func(context.Context, time.Duration) error { return context.Canceled }})
	if err != nil {
		t.Fatal(err)
	}
	began := now
	for i, jump := range []time.Duration{StepDefault, -time.Hour, 3 * time.Hour, 0} {
		now = now.Add(jump)
		m.Add(1, claim.Granted, i+1)
		m.step()
		got, _ := m.Tenant(1)
		if got.Claims[Steps-1] != ([Decisions]int64{claim.Granted: int64(i + 1)}) || !got.Until.Equal(now) {
			t.Errorf("after %v: %v at %v", jump, got.Claims[Steps-1], got.Until)
		}
	}
	if !m.Since().Equal(began) {
		t.Errorf("since %v", m.Since())
	}
}

func TestRun(t *testing.T) {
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
		t.Error("three steps did not end")
	}
	if _, err := New(Config{}); err == nil {
		t.Error("a configuration of nothing is taken")
	}
}

// TestGatherFails: what could be gathered is shown.
func TestGatherFails(t *testing.T) {
	t.Parallel()
	m, step := stepped(t, prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return nil, errors.New("away") }))
	m.Add(1, claim.Granted, 1)
	step()
	if got, _ := m.Tenant(1); got.Claims[Steps-1][claim.Granted] != 1 {
		t.Error("nothing was counted")
	}
}

func BenchmarkAdd(b *testing.B) {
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
	m, step := stepped(t, prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { gathered++; return nil, nil }))
	times := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: durationFamily, Buckets: []float64{.001, .01, .1}}, []string{"method"})
	m.sampler.Latency = func(method string) prometheus.Metric { return times.WithLabelValues(method).(prometheus.Metric) }
	for round := range 2 {
		step()
		m.Add(1, claim.Granted, 60)
		times.WithLabelValues("BatchClaim").Observe(.05)
		step()
		if rate, p99 := m.LatestStep(); rate != 2 || p99 <= .01 || p99 > .1 || gathered != round {
			t.Errorf("%v claims per second, p99 %v, after %d gatherings", rate, p99, gathered)
		}
		m.Server()
		m.Server()
		if gathered != round+1 {
			t.Errorf("%d gatherings for requests in %d steps", gathered, round+1)
		}
	}
}
