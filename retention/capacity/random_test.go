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
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// rounds returns the number of random cases, which is larger if WARIFU_SOAK is set.
func rounds() int {
	if os.Getenv("WARIFU_SOAK") != "" {
		return 10_000
	}
	return 300
}

func TestRandomPlansCarryTheirPeakAndGrowWithIt(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 8))
	planned := 0
	for range rounds() {
		d, m := randomDemand(r), randomMeasurement(r)
		p, err := capacity.Of(d, m)
		if err != nil {
			continue
		}
		planned++
		checkPlanInvariants(t, p, seed)
		more := d
		more.Peak *= 1 + r.Float64()
		if q, err := capacity.Of(more, m); err == nil && (q.VCPUs < p.VCPUs || q.Replicas < p.Replicas || q.Disk < p.Disk) {
			t.Fatalf("seed %d: a higher peak needs fewer resources: %+v\n%+v", seed, p, q)
		}
		if d.Store == capacity.StoreEmbedded {
			continue
		}
		spare := *p.Demand.Spare + 3
		more = d
		more.Spare = &spare
		if q, err := capacity.Of(more, m); err != nil || q.Replicas != p.Replicas+3 {
			t.Fatalf("seed %d: three more spares did not add three servers, error %v", seed, err)
		}
	}
	if planned < rounds()/10 {
		t.Errorf("seed %d: only %d demands got a plan, want at least a tenth", seed, planned)
	}
}

func checkPlanInvariants(t *testing.T, p *capacity.Plan, seed uint64) {
	t.Helper()
	f := figuresByName(p)
	for name, x := range f {
		if !(x.Value >= 0) || math.IsInf(x.Value, 0) || x.Basis == "" || x.Why == "" {
			t.Fatalf("seed %d: figure %s = %+v, want a finite non-negative value, a basis and an explanation", seed, name, x)
		}
	}
	serving := float64(p.Replicas - *p.Demand.Spare)
	if serving*f["claims_per_server"].Value < p.Demand.Peak*(1-1e-6) {
		t.Fatalf("seed %d: %v servers do not carry %v", seed, serving, p.Demand.Peak)
	}
	if busy := p.Demand.Peak/serving*f["claim_cpu"].Value/1e6 + f["rest_cpu"].Value; busy > p.VCPUsPerReplica*p.Demand.Utilisation*(1+1e-6) {
		t.Fatalf("seed %d: %v of %v cores are busy, which exceeds the target utilization", seed, busy, p.VCPUsPerReplica)
	}
	if p.Demand.Store == capacity.StoreEmbedded && p.Replicas != 1 {
		t.Fatalf("seed %d: %d servers for an embedded store, want 1", seed, p.Replicas)
	}
	if p.Demand.Peak/serving > p.From.RateMost*1.03 && f["servers"].Basis != capacity.Extrapolated {
		t.Fatalf("seed %d: basis beyond the measured rate = %s, want Extrapolated", seed, f["servers"].Basis)
	}
	if _, err := json.Marshal(p); err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
}

var stores = []string{capacity.StoreEmbedded, capacity.StorePostgreSQL, capacity.StoreCockroachDB}

func randomDemand(r *rand.Rand) capacity.Demand {
	return capacity.Demand{
		Peak: math.Pow(10, 1+5*r.Float64()), PeakFactor: 1 + 9*r.Float64(), Retention: time.Duration(1+r.IntN(40*24)) * time.Hour,
		Store: stores[r.IntN(3)], VCPUsPerReplica: float64(int(1) << r.IntN(6)), Utilisation: 0.3 + 0.6*r.Float64(), Copies: r.IntN(4),
		DatabaseCPU: 1e-4 * r.Float64() * float64(r.IntN(2)), TripTime: time.Duration(r.IntN(2)*r.IntN(10)) * time.Millisecond,
	}
}

func randomMeasurement(r *rand.Rand) *capacity.Measurement {
	m := sampleMeasurement(stores[r.IntN(3)])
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
