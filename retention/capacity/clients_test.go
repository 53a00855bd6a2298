//go:build !race

package capacity_test

import (
	"bytes"
	"encoding/json"
	"math"
	"os"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/retention/capacity/model"
)

// fleetPoint simulates SDK clients with a round trip of 1 ms, or unbatched calls if there are none.
// It is the ground truth that the planner must recover from a few measured points. Its CPU costs
// are arbitrary: an idle cost, a cost per claim and per call, and a cost that batching amortizes.
func fleetPoint(clients int, rate float64) model.Point {
	p := model.Point{Offered: rate, Rate: rate, Clients: clients, Calls: 1.9 * rate}
	if clients > 0 {
		arrivals := rate / float64(clients) / 1000
		p.Calls /= arrivals + math.Exp(-arrivals)
		p.Streams = p.Calls/float64(clients) >= 32
	}
	work := p.Calls
	if !p.Streams {
		work *= 2
	}
	p.ServerCPU = 0.1 + 10e-6*rate + 30e-6*work + 300e-6*work/(1+work/2000)
	p.DatabaseCPU = 40e-6*rate + 500e-6*p.Calls/(1+p.Calls/1000)
	return p
}

// calibratedMeasurement is a measurement of fleetPoint at 0, 32 and 1 clients, up to 20,000 claims/s.
func calibratedMeasurement() *capacity.Measurement {
	m := sampleMeasurement(capacity.StorePostgreSQL)
	m.Points, m.Levels = nil, nil
	for _, rate := range []float64{1000, 3000, 9000, 20_000} {
		for _, clients := range []int{0, 32, 1} {
			p := fleetPoint(clients, rate)
			m.Points = append(m.Points, p)
			m.Levels = append(m.Levels, capacity.Level{Rate: rate, Calls: p.CallsPerClaim(), Trips: p.CallsPerClaim()})
		}
	}
	return m
}

func fleetFigures(t *testing.T, clients int, peak float64) map[string]capacity.Figure {
	t.Helper()
	return figuresByName(mustPlan(t, capacity.Demand{Peak: peak, Clients: clients, Retention: time.Hour, VCPUsPerReplica: 64, Spare: new(0)}, calibratedMeasurement()))
}

func TestPlannedCPUAccountsForTheNumberOfClients(t *testing.T) {
	t.Parallel()
	for _, clients := range []int{0, 1, 5, 100, 5000} {
		want, got := fleetPoint(clients, 12_000), fleetFigures(t, clients, 12_000)
		for name, value := range map[string]float64{"calls_per_claim": want.CallsPerClaim(), "peak_cpu": want.ServerCPU, "database_cores": want.DatabaseCPU} {
			if math.Abs(got[name].Value/value-1) > 0.05 {
				t.Errorf("%d clients: %+v, want %v", clients, got[name], value)
			}
		}
		if syncs := got["syncs_per_second"].Value; math.Abs(syncs/want.Calls-1) > 0.4 {
			t.Errorf("%d clients: %v syncs for %v calls, want them within 40%%", clients, syncs, want.Calls)
		}
	}
}

func TestPerClaimCostDoesNotFallBeyondTheMeasuredRate(t *testing.T) {
	t.Parallel()
	for name, clients := range map[string]int{"claim_cpu": 0, "calls_per_claim": 1} {
		edge, beyond := fleetFigures(t, clients, 20_000), fleetFigures(t, clients, 200_000)
		if math.Abs(beyond[name].Value/edge[name].Value-1) > 1e-6 || edge["claim_cpu"].Basis != capacity.Measured || beyond["claim_cpu"].Basis != capacity.Extrapolated {
			t.Errorf("%+v at the highest measured rate and %+v beyond it, want equal values, measured and then extrapolated", edge[name], beyond[name])
		}
	}
}

// The file is the measurement of a load test that sent only large batches.
func TestMeasurementOfOnlyLargeBatchesSizesDiskButNotServers(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/large_batches.json")
	if err != nil {
		t.Fatal(err)
	}
	m, err := capacity.ReadMeasurement(text)
	if err != nil {
		t.Fatal(err)
	}
	for _, store := range stores {
		p := mustPlan(t, capacity.Demand{Peak: 20_000, Clients: 64, Retention: time.Hour, Store: store, DatabaseCPU: 1e-4}, m)
		wantWarning(t, p, "omits servers")
		for _, name := range []string{"claim_cpu", "servers", "knee_per_server", "syncs_per_second", "network_in", "connections"} {
			if f, ok := figuresByName(p)[name]; ok {
				t.Errorf("%s: unsupported figure %+v", store, f)
			}
		}
		if text, err := json.Marshal(p); err != nil || p.Disk == 0 || bytes.Contains(text, []byte(`"replicas"`)) {
			t.Errorf("%s: plan = %v, error %v; want a disk size and no replicas field", store, p.Summary(), err)
		}
	}
}

// The knee is the rate at which a server saturates. With full batches, a claim costs
// 14 µs here, and 0.7 cores are available for claims.
func TestKneeIsPredictedOnlyFromFullBatchesAtANearbyRate(t *testing.T) {
	t.Parallel()
	d, m := sampleDemand(), sampleMeasurement(capacity.StorePostgreSQL)
	d.Clients, m.Points[3].Clients = 1, 1
	if k := mustPlan(t, d, m).Knee; k == nil || math.Abs(k.Rate-0.7/14e-6) > 1 {
		t.Errorf("knee = %+v, want 50,000/s", k)
	}
	if k, err := capacity.Knee(m, 16); err == nil {
		t.Errorf("Knee predicted %v/s from a run at 40,000/s, want an error", k.Rate)
	}
	m.Points = m.Points[:3]
	if k, err := capacity.Knee(m, 1); err == nil {
		t.Errorf("Knee predicted %v/s from small batches, want an error", k.Rate)
	}
}

func TestClientsWithFewCallsInFlightDoNotBatchOnASlowStore(t *testing.T) {
	t.Parallel()
	for clients, batched := range map[int]bool{2: true, 20: false} { // 60 and 6 calls in flight
		d := capacity.Demand{Peak: 12_000, Clients: clients, Retention: time.Hour, TripTime: 10 * time.Millisecond}
		// Unbatched clients make 1.9 calls per claim.
		if f := figuresByName(mustPlan(t, d, calibratedMeasurement()))["calls_per_claim"]; (f.Value < 1.89) != batched {
			t.Errorf("%d clients: %+v, want batching: %v", clients, f, batched)
		}
	}
}
