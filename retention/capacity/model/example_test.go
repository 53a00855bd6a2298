//go:build !race

package model_test

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/retention/capacity/model"
)

// measuredRun holds measurements of a server at rest, and at 25 % and 50 % of its capacity.
var measuredRun = []model.Point{
	{Stage: "rest", ServerCPU: 0.020},
	{Stage: "25 %", Offered: 12_000, Rate: 12_000, P50: 2 * time.Millisecond, P99: 9 * time.Millisecond, ServerCPU: 0.300, Calls: 2_000},
	{Stage: "50 %", Offered: 24_000, Rate: 24_000, P50: 3 * time.Millisecond, P99: 12 * time.Millisecond, ServerCPU: 0.452, Calls: 2_400},
}

func ExamplePredict() {
	p, err := model.Predict(measuredRun, model.Assumption{Cores: 1, ClaimsPerBatchMax: 64})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(p.Arithmetic())
	for _, n := range p.Notes {
		fmt.Println("-", n)
	}
	// Output:
	// (1.00 cores × 0.95 − 0.020 idle) ÷ (10.00 µs per claim + 80.00 µs ÷ 64.0 claims per batch (calls)) = 82667 claims/s, 51667 to 95067
	// - 3 points fit 3 coefficients exactly, so the error of ± 15 % is assumed, not measured
	// - full batches are 6 times the largest measured batch
}

func ExampleLinear() {
	l, err := model.Linear(measuredRun[1:])
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(l.String())
	rate, _ := l.FullAt(1, 0.95)
	fmt.Printf("%.0f claims/s fill a core to 95 %%\n", rate)
	// Output:
	// 0.148 cores + 12.67 µs per claim (exact fit, so the error is unknown)
	// 63316 claims/s fill a core to 95 %
}

func ExampleFindKnee() {
	k, err := model.FindKnee([]model.Point{
		{Offered: 20_000, Rate: 20_000, P50: 2 * time.Millisecond, P99: 10 * time.Millisecond},
		{Offered: 40_000, Rate: 39_800, P50: 4 * time.Millisecond, P99: 40 * time.Millisecond},
		{Offered: 80_000, Rate: 47_500, P50: 900 * time.Millisecond, P99: 4 * time.Second},
	}, model.Rule{})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Printf("between %.0f and %.0f/s, estimated at %.0f/s\n", k.Low, k.High, k.Rate)
	for _, why := range k.Why {
		fmt.Println("-", why)
	}
	// Output:
	// between 40000 and 80000/s, estimated at 47500/s
	// - 59.4 % of 80000/s got a response, below the required 95.0 %
	// - intended p99 was 4s, above the limit of 1s
}

// The benchmark of N. Gunther's book: users and scripts per hour.
func ExampleFitUSL() {
	u, err := model.FitUSL([]model.Load{{N: 1, X: 64.9}, {N: 18, X: 995.9}, {N: 36, X: 1652.4}, {N: 72, X: 1853.2}, {N: 108, X: 1828.9}, {N: 144, X: 1775.0}, {N: 216, X: 1702.2}})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Printf("λ %.1f, σ %.4f, κ %.6f: peak of %.0f at %.0f ± %.0f users\n", u.Lambda, u.Sigma, u.Kappa, u.Peak.X, u.Peak.N, u.Peak.NError)
	// Output:
	// λ 90.0, σ 0.0277, κ 0.000104: peak of 1884 at 97 ± 9 users
}

func ExamplePool_Arithmetic() {
	line, err := model.Pool{TripsPerSecond: 1_600, TripTime: 5 * time.Millisecond}.Arithmetic()
	fmt.Println(line, err)
	waiting, err := model.QueueBound(20_000, 250*time.Millisecond)
	fmt.Println(waiting, "may wait", err)
	// Output:
	// 1600 store calls/s × 5ms × 1.50 = 12 connections <nil>
	// 5000 may wait <nil>
}

func ExampleFitGrowth() {
	g, err := model.FitGrowth([]model.Sample{
		{Keys: 100_000, Bytes: 20_100_000, Settled: true},
		{Keys: 200_000, Bytes: 35_800_000, Settled: true},
		{Keys: 250_000, Bytes: 58_000_000},
		{Keys: 300_000, Bytes: 51_300_000, Settled: true},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	s, err := g.At(1_000_000, 0)
	fmt.Printf("%.0f bytes a key: %.0f MB after a million keys, %.0f to %.0f, %.0f at times; a filter of %.1f MB %v\n",
		g.Line.Slope, s.Bytes/1e6, s.Low/1e6, s.High/1e6, s.Peak/1e6, float64(s.Filter.Bytes)/1e6, err)
	// Output:
	// 156 bytes a key: 161 MB after a million keys, 155 to 167, 175 at times; a filter of 1.2 MB <nil>
}

func ExampleCockroach_Cluster() {
	c := model.CockroachDB()
	cluster, err := c.Cluster(30, 3e12, 0, 0)
	fmt.Printf("%d nodes of %d vCPUs, %.0f GiB of memory, at most %d connections %v\n",
		cluster.Nodes, cluster.VCPUsPerNode, cluster.Memory/(1<<30), cluster.Connections, err)
	fmt.Println(c.MemoryPerVCPU.Source)
	// Output:
	// 5 nodes of 8 vCPUs, 160 GiB of memory, at most 160 connections <nil>
	// CockroachDB docs v26.3, recommended-production-settings: hardware
}
