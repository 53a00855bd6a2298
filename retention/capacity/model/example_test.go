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

func ExamplePool_Arithmetic() {
	line, err := model.Pool{TripsPerSecond: 1_600, TripTime: 5 * time.Millisecond}.Arithmetic()
	fmt.Println(line, err)
	// Output:
	// 1600 store calls/s × 5ms × 1.50 = 12 connections <nil>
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
