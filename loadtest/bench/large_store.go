package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// Keys of Sample.Extra.
const (
	listMillis  = "list_ms"
	firstMillis = "first_list_ms"
	listGrowth  = "large_over_small"
	peakMiB     = "peak_rss_mib"
	filterReady = "filter_ready"
)

// listScaling times `warifu claims list --state IN_DOUBT` on two stores, one ten times as large as
// the other.
func listScaling(kind storeKind) builder {
	return func(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
		small, large, err := f.preloads.smallAndLarge(ctx, kind)
		if err != nil {
			return nil, err
		}
		e := &ratio.Experiment{Name: f.name}
		for _, store := range []*preloadedStore{small, large} {
			t, err := f.startOn(ctx, store)
			if err != nil {
				return nil, err
			}
			if err := awaitIdle(ctx, t.cpu); err != nil {
				return nil, err
			}
			// The first listing is reported separately. On PostgreSQL it is slower, because it
			// visits dead index entries and marks them for later scans to skip.
			first, err := f.timeList(ctx, t, 0)
			if err != nil {
				return nil, err
			}
			e.Sides = append(e.Sides, ratio.Side{Name: store.name, Measure: func(ctx context.Context, _ int) (measure.Sample, error) {
				s, err := f.timeList(ctx, t, f.opts.seconds/3)
				s.Extra = map[string]float64{listMillis: s.P50 / 1000, firstMillis: first.P50 / 1000}
				return s, err
			}})
			e.Floors = append(e.Floors,
				ratio.Floor{ID: f.name, What: store.name + ": ms for the first list", Side: store.name, Key: firstMillis},
				ratio.Floor{ID: f.name, What: store.name + ": ms per list", Side: store.name, Key: listMillis})
		}
		e.Sides[0], e.Sides[1] = paired(e.Sides[0], e.Sides[1], func(a, b *measure.Sample) { b.Extra[listGrowth] = b.P50 / a.P50 })
		e.Floors = append(e.Floors, ratio.Floor{
			ID: f.name, What: "time at 10× the records ÷ time at 1×", Side: large.name, Key: listGrowth, Budget: 1.5, AtMost: true,
		})
		return e, nil
	}
}

// timeList repeats `warifu claims list` for the given seconds, and at least once. The times include
// process startup.
func (f *fixture) timeList(ctx context.Context, t *target, seconds float64) (s measure.Sample, err error) {
	before, err := t.cpu()
	if err != nil {
		return s, err
	}
	var micros []float64
	for s.Ops == 0 || s.Seconds < seconds {
		began := time.Now()
		out, err := f.cli(ctx, []string{"WARIFU_API_KEY=" + t.key}, "claims", "list", "--state", "IN_DOUBT", "--url", t.url, "-o", "json")
		took := time.Since(began)
		if err != nil {
			return s, err
		}
		if err := checkList(out); err != nil {
			return s, err
		}
		s.Ops, s.Seconds, micros = s.Ops+1, s.Seconds+took.Seconds(), append(micros, float64(took.Microseconds()))
	}
	after, err := t.cpu()
	spread := ratio.SpreadOf(micros)
	s.P50, s.P99, s.ServerCPU = spread.Median, spread.Max, after-before
	return s, err
}

// checkList fails unless the output lists exactly the store's one in-doubt event.
func checkList(out []byte) error {
	var list []struct{ EventID string }
	if err := json.Unmarshal(out, &list); err != nil || len(list) != 1 || list[0].EventID != inDoubtID {
		return errors.Join(fmt.Errorf("claims list: want only %s, got %.500s", inDoubtID, out), err)
	}
	return nil
}

// copyLargeStore returns a copy of the large embedded store, for an experiment that adds records.
func (f *fixture) copyLargeStore(ctx context.Context) (*preloadedStore, error) {
	large, err := f.preloads.get(ctx, embedded, f.opts.records)
	if err != nil {
		return nil, err
	}
	copied := &preloadedStore{name: large.name, dir: filepath.Join(f.dir, "copy")}
	return copied, linkTree(large.dir, copied.dir)
}

// largeStoreThroughput compares the claim-and-complete rates of a large and an empty embedded
// store.
func largeStoreThroughput(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	large, err := f.copyLargeStore(ctx)
	if err != nil {
		return nil, err
	}
	t, err := f.startDev(ctx, "--data", large.dir)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(t.awaitFilter(ctx), awaitIdle(ctx, t.cpu)); err != nil {
		return nil, err
	}
	side := func(name string, t *target) ratio.Side {
		j := t.job("whole-sdk", callersSDK)
		j.Seconds = 10 * f.opts.seconds // a shorter measurement would miss the compactions that it causes
		return f.side(name, j)
	}
	full := afterEach(f.withCooldown(side("Do, "+large.name, t), t), t.recordState)
	const emptyName = "Do, empty store"
	empty := ratio.Side{Name: emptyName, Measure: func(ctx context.Context, round int) (s measure.Sample, err error) {
		nested := f.nested()
		defer func() { err = errors.Join(err, nested.close()) }()
		t, err := nested.startWarifu(ctx)
		if err != nil {
			return s, err
		}
		return afterEach(side(emptyName, t), t.recordState).Measure(ctx, round)
	}}
	e := versus(f.name, full, empty, 0.85)
	e.Floors = []ratio.Floor{
		{ID: f.name, What: large.name + ": peak RSS since the start, MiB", Side: full.Name, Key: peakMiB},
		{ID: f.name, What: "empty store: peak RSS, MiB", Side: empty.Name, Key: peakMiB},
		{ID: f.name, What: large.name + ": Bloom filter ready (1 or 0)", Side: full.Name, Key: filterReady},
	}
	return e, nil
}
