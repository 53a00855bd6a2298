//go:build !race

package capacity_test

import (
	"encoding/json"
	"math"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/retention/capacity/model"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// rounds of random cases; many where WARIFU_SOAK is set.
func rounds() int {
	if os.Getenv("WARIFU_SOAK") != "" {
		return 10_000
	}
	return 300
}

// TestPropertiesHold of random demands and servers.
func TestPropertiesHold(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 8))
	planned := 0
	for range rounds() {
		d, m := anyDemand(r), anyMeasurement(r)
		p, err := capacity.Of(d, m)
		if err != nil {
			continue
		}
		planned++
		holds(t, p, seed)
		more := d
		more.Peak *= 1 + r.Float64()
		if q, err := capacity.Of(more, m); err == nil && (q.VCPUs < p.VCPUs || q.Replicas < p.Replicas || q.Disk < p.Disk) {
			t.Fatalf("seed %d: more of a peak takes less: %+v\n%+v", seed, p, q)
		}
		if d.Store == capacity.StoreEmbedded {
			continue
		}
		spare := *p.Demand.Spare + 3
		more = d
		more.Spare = &spare
		if q, err := capacity.Of(more, m); err != nil || q.Replicas != p.Replicas+3 {
			t.Fatalf("seed %d: three more to spare: %v", seed, err)
		}
	}
	if planned < rounds()/10 {
		t.Errorf("seed %d: only %d plans", seed, planned)
	}
}

func holds(t *testing.T, p *capacity.Plan, seed uint64) {
	t.Helper()
	f := figures(p)
	for name, x := range f {
		if !(x.Value >= 0) || math.IsInf(x.Value, 0) || x.Basis == "" || x.Why == "" {
			t.Fatalf("seed %d: %s: %+v", seed, name, x)
		}
	}
	serving := float64(p.Replicas - *p.Demand.Spare)
	if serving*f["claims_per_server"].Value < p.Demand.Peak*(1-1e-6) {
		t.Fatalf("seed %d: %v servers do not carry %v", seed, serving, p.Demand.Peak)
	}
	if busy := p.Demand.Peak/serving*f["claim_cpu"].Value/1e6 + f["rest_cpu"].Value; busy > p.VCPUsPerReplica*p.Demand.Utilisation*(1+1e-6) {
		t.Fatalf("seed %d: %v cores of %v are busy", seed, busy, p.VCPUsPerReplica)
	}
	if p.Demand.Store == capacity.StoreEmbedded && p.Replicas != 1 {
		t.Fatalf("seed %d: %d servers of an embedded store", seed, p.Replicas)
	}
	if p.Demand.Peak/serving > p.From.RateMost*1.03 && f["servers"].Basis != capacity.Extrapolated {
		t.Fatalf("seed %d: %s beyond what was measured", seed, f["servers"].Basis)
	}
	if _, err := json.Marshal(p); err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
}

var stores = []string{capacity.StoreEmbedded, capacity.StorePostgreSQL, capacity.StoreCockroachDB}

func anyDemand(r *rand.Rand) capacity.Demand {
	return capacity.Demand{
		Peak: math.Pow(10, 1+5*r.Float64()), PeakFactor: 1 + 9*r.Float64(), Retention: time.Duration(1+r.IntN(40*24)) * time.Hour,
		Store: stores[r.IntN(3)], VCPUsPerReplica: float64(int(1) << r.IntN(6)), Utilisation: 0.3 + 0.6*r.Float64(), Copies: r.IntN(4),
		DatabaseCPU: 1e-4 * r.Float64() * float64(r.IntN(2)), TripTime: time.Duration(r.IntN(2)*r.IntN(10)) * time.Millisecond,
	}
}

func anyMeasurement(r *rand.Rand) *capacity.Measurement {
	m := measured(stores[r.IntN(3)])
	m.Points, m.Levels = nil, nil
	rest, claim, call := 0.3*r.Float64(), 1e-4*r.Float64(), 2e-3*r.Float64()
	m.Rest = &rest
	for rate := 50 + 1000*r.Float64(); len(m.Levels) < 1+r.IntN(6); rate *= 1.2 + r.Float64() {
		calls := math.Pow(rate, 0.4+0.6*r.Float64()) * (0.5 + r.Float64())
		if len(m.Points) == 0 {
			calls = 2 * rate // unbatched
		}
		m.Points = append(m.Points, model.Point{Rate: rate, Calls: calls, ServerCPU: (rest + claim*rate + call*calls) * (0.9 + 0.2*r.Float64())})
		m.Levels = append(m.Levels, capacity.Level{Rate: rate, P50: time.Millisecond, Trips: r.Float64(), TripTime: time.Millisecond, Written: 1e3 * r.Float64()})
		m.RateMost, m.ClaimsPerCallMax = rate, max(rate/calls, 200*r.Float64())
	}
	return m
}
