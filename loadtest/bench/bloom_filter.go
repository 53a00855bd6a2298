package main

import (
	"context"
	"fmt"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
)

// bloomFilterGain compares the insert rates of a large embedded store with and without its Bloom filter.
func bloomFilterGain(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	template := f.subdir("template")
	if _, err := (&job{Role: "fill", Dir: template, Keys: f.opts.retained}).run(ctx); err != nil {
		return nil, err
	}
	with := fmt.Sprintf("with filter, %s retained", formatCount(f.opts.retained))
	return &ratio.Experiment{
		Name: f.name,
		Sides: []ratio.Side{
			f.freshStoreSide(with, template, job{Role: "retained", Callers: callersStore}),
			f.freshStoreSide("without filter", template, job{Role: "retained", Callers: callersStore, NoFilter: true}),
		},
		Comparisons: []ratio.Comparison{{ID: f.name, Unit: "claims", Ours: with, Against: "without filter", Budget: 3}},
		Floors:      []ratio.Floor{{ID: f.name, What: "reads skipped, %", Side: with, Key: skippedPercent, Budget: 99}},
	}, nil
}

func fillStore(ctx context.Context, j *job) (s measure.Sample, err error) {
	began := time.Now()
	err = withStore(ctx, j, func(ctx context.Context, store *pebble.Store) error { return insertFresh(ctx, store, j.Keys) })
	return measure.Sample{Ops: int64(j.Keys), Seconds: time.Since(began).Seconds()}, err
}

// measureInserts measures inserts of new claims into a prefilled store, calling the driver directly.
func measureInserts(ctx context.Context, j *job) (s measure.Sample, err error) {
	gen := newEventGenerator()
	err = withStore(ctx, j, func(ctx context.Context, store *pebble.Store) error {
		began := time.Now()
		if !j.NoFilter {
			if err := awaitFilter(ctx, store); err != nil {
				return err
			}
		}
		built := time.Since(began)
		before, err := store.Stats(ctx)
		if err != nil {
			return err
		}
		s, err = j.loop(ctx, func(ctx context.Context, _ int) (int, error) {
			found, err := store.InsertOrGet(ctx, gen.requests(batchLen))
			if err == nil && found[0].Record.State != claim.InProgress {
				err = fmt.Errorf("a new event has the state %s", found[0].Record.State)
			}
			return batchLen, err
		})
		if err != nil {
			return err
		}
		after, err := store.Stats(ctx)
		s.Extra = filterUse(&before.Filter, &after.Filter)
		s.Extra["filter_built_s"] = built.Seconds()
		return err
	})
	return s, err
}

// skippedPercent is the Sample.Extra key for the percentage of reads that the Bloom filter avoided.
const skippedPercent = "reads_skipped_percent"

func filterUse(before, after *storage.FilterStats) map[string]float64 {
	skipped, passed := after.Skipped-before.Skipped, after.Passed-before.Passed
	audited := after.Audited - before.Audited // counted as skipped, but read to verify the filter
	use := map[string]float64{"filter_keys": float64(after.Keys), "filter_bytes": float64(after.Bytes)}
	if lookups := skipped + passed; lookups > 0 {
		use[skippedPercent] = 100 * float64(skipped-audited) / float64(lookups)
	}
	return use
}

// Limits for awaitFilter. Above filterFillMax, the filter has more than 0.4% false positives and
// the store is about to replace it with a larger one.
const (
	filterResizeTimeout = time.Minute
	filterBuildTimeout  = 10 * time.Minute
	statsPollInterval   = 20 * time.Millisecond
	filterFillMax       = 0.25
)

// awaitFilter waits up to filterBuildTimeout for the Bloom filter to be built, and up to
// filterResizeTimeout for it to be large enough. A timeout is not an error. It shows in the report
// as fewer skipped reads.
func awaitFilter(ctx context.Context, store *pebble.Store) error {
	ticker := time.NewTicker(statsPollInterval)
	defer ticker.Stop()
	for began := time.Now(); time.Since(began) < filterBuildTimeout; {
		stats, err := store.Stats(ctx)
		if err != nil || (stats.Filter.Ready && (stats.Filter.Fill <= filterFillMax || time.Since(began) >= filterResizeTimeout)) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
	return nil
}
