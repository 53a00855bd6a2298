package main

import (
	"context"
	"fmt"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// callersSweep is the number of goroutines that send claims in the sweep benchmarks. It keeps the
// disk busy without saturating the CPU. With more, the benchmarks would measure the scheduler.
const callersSweep = 16

const (
	roleSweepFill    = "sweep-fill"
	roleSweepWithout = "sweep-without"
	roleSweepDuring  = "sweep-beside"
	roleSweepAlone   = "sweep-alone"
)

// Names of the additional figures that these benchmarks report in Sample.Extra.
const (
	sweptPerSecond = "swept_per_s"
	sweptKeys      = "swept_keys"
	sweptPerClaim  = "swept_per_claim"
	medianRatio    = "p50_without_over_p50_beside"
	diskBefore     = "disk_before_mib"
	diskAfter      = "disk_after_mib"
)

// embeddedSweep measures how much a sweep slows claims on the embedded store.
func embeddedSweep(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	template := f.subdir("template")
	keys := f.opts.completed * 10 // enough that the sweeper does not run out of expired keys while it is measured
	if _, err := (&job{Role: roleSweepFill, Dir: template, Keys: keys}).run(ctx); err != nil {
		return nil, err
	}
	side := func(name, role string) ratio.Side {
		return f.freshStoreSide(name, template, job{Role: role, Callers: callersSweep})
	}
	return sweepExperiment(f.name, "embedded", keys, side), nil
}

// sqlSweep measures how much a sweep slows claims on PostgreSQL. Each measurement gets a new database
// with the same number of expired records.
func sqlSweep(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	db, err := f.startPostgres(ctx)
	if err != nil {
		return nil, err
	}
	keys := f.opts.completed * 4
	side := func(name, role string) ratio.Side {
		return ratio.Side{Name: name, Measure: func(ctx context.Context, round int) (measure.Sample, error) {
			url, _, err := db.server.Database(ctx)
			if err != nil {
				return measure.Sample{}, err
			}
			if err := applyMigrations(ctx, url); err != nil {
				return measure.Sample{}, err
			}
			fill := db.job(roleSweepFill, url, callersStore)
			fill.Keys = keys
			if _, err := fill.run(ctx); err != nil {
				return measure.Sample{}, err
			}
			if err := db.exec(ctx, "CHECKPOINT"); err != nil {
				return measure.Sample{}, err
			}
			return f.runJob(ctx, name, round, db.job(role, url, callersSweep))
		}}
	}
	return sweepExperiment(f.name, "PostgreSQL", keys, side), nil
}

// sweepExperiment builds an experiment that compares three workloads (sides): claims alone, claims
// during a sweep, and a sweep alone. Its target limits how much a sweep may raise the median claim
// latency.
func sweepExperiment(id, store string, keys int, side func(name, role string) ratio.Side) *ratio.Experiment {
	without := fmt.Sprintf("%s: claims, %d callers, no sweep", store, callersSweep)
	during := fmt.Sprintf("%s: claims, %d callers, during a sweep", store, callersSweep)
	alone := fmt.Sprintf("%s: a sweep alone, %s keys", store, formatCount(keys))
	a, b := side(without, roleSweepWithout), side(during, roleSweepDuring)
	a, b = paired(a, b, func(a, b *measure.Sample) { b.Extra[medianRatio] = a.P50 / b.P50 })
	return &ratio.Experiment{
		Name: id, Sides: []ratio.Side{a, b, side(alone, roleSweepAlone)},
		Comparisons: []ratio.Comparison{{ID: id, Unit: "claims", Ours: during, Against: without}},
		Floors: []ratio.Floor{
			{ID: id, What: store + ": claim p50 without a sweep ÷ during a sweep", Side: during, Key: medianRatio, Budget: 0.8},
			{ID: id, What: store + ": keys swept per concurrent claim", Side: during, Key: sweptPerClaim, Budget: 1},
			{ID: id, What: store + ": keys swept beside the claims, of " + formatCount(keys) + " due", Side: during, Key: sweptKeys},
			{ID: id, What: store + ": rows/s of a sweep alone", Side: alone, Key: sweptPerSecond},
			{ID: id, What: store + ": MiB on disk before the sweep", Side: alone, Key: diskBefore},
			{ID: id, What: store + ": MiB on disk after the sweep", Side: alone, Key: diskAfter},
		},
	}
}
