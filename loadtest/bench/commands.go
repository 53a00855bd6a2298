package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
)

// commandScaling runs every operator command, and the RPCs of every console view, on two stores, one
// ten times as large as the other. It changes and deletes records of the PostgreSQL stores.
func commandScaling(kind storeKind) builder {
	return func(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
		small, large, err := f.preloads.smallAndLarge(ctx, kind)
		if err != nil {
			return nil, err
		}
		receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		f.cleanups = append(f.cleanups, func() error { receiver.Close(); return nil })
		r := &commandRun{kind: kind, rounds: f.opts.pairs, extra: map[string]float64{}}
		for i, store := range []*preloadedStore{small, large} {
			if r.stores[i], err = f.newCommandStore(store, receiver.URL); err != nil {
				return nil, err
			}
		}
		e := &ratio.Experiment{Name: f.name, Once: true, Sides: []ratio.Side{{Name: large.name, Measure: r.measure}}}
		row := func(key string, budget float64) {
			e.Floors = append(e.Floors, ratio.Floor{ID: f.name, Side: large.name, What: key, Key: key, Budget: budget, AtMost: true})
		}
		row(ownScanName+largeKey, 0)
		for _, c := range emptySearches {
			row(c.line+overScanKey, overScanMax)
		}
		row(purgeStepName+growthKey, growthMax)
		for _, c := range r.ofStore(slices.Concat(emptySearches, onlineCommands, longOnlineCommands, restoreCommands, offlineCommands, longOfflineCommands)) {
			e.Floors = append(e.Floors, c.floors(f.name, large.name)...)
		}
		return e, nil
	}
}

// commandRun compares the small store, which comes first, with the large one.
type commandRun struct {
	kind   storeKind
	rounds int
	stores [2]*commandStore
	extra  map[string]float64
}

func (r *commandRun) ofStore(all []operatorCommand) []operatorCommand {
	return slices.DeleteFunc(slices.Clone(all), func(c operatorCommand) bool { return c.only != "" && c.only != r.kind })
}

func (r *commandRun) measure(ctx context.Context, _ int) (measure.Sample, error) {
	began := time.Now()
	for _, phase := range []func() error{
		func() error { return r.compareJob(ctx, ownScanName, "scan") },
		func() error { return errors.Join(r.stores[0].start(ctx, r.rounds), r.stores[1].start(ctx, r.rounds)) },
		func() error { return r.compare(ctx, emptySearches, 1) },
		func() error { return r.compare(ctx, onlineCommands, r.rounds) },
		func() error { return r.compare(ctx, slices.Concat(longOnlineCommands, restoreCommands), 1) },
		func() error { return errors.Join(r.stores[0].stop(), r.stores[1].stop()) },
		func() error { return r.compare(ctx, offlineCommands, r.rounds) },
		func() error { return r.compare(ctx, longOfflineCommands, 1) },
		func() error { return r.compareJob(ctx, purgeStepName, "purge") },
	} {
		if err := phase(); err != nil {
			return measure.Sample{}, err
		}
	}
	for _, c := range emptySearches {
		r.extra[c.line+overScanKey] = r.extra[c.line+largeKey] / r.extra[ownScanName+largeKey]
	}
	return measure.Sample{Ops: 1, Seconds: time.Since(began).Seconds(), Extra: r.extra}, nil
}

// compare runs each command on both stores in turn, and records the median times.
func (r *commandRun) compare(ctx context.Context, script []operatorCommand, rounds int) error {
	script = r.ofStore(script)
	millis := make([][2][]float64, len(script))
	var errs []error
	for round := 1; round <= rounds && len(errs) == 0; round++ {
		for i := range script {
			c := &script[i]
			var last commandResult
			for size, store := range r.stores {
				store.vars["{n}"] = strconv.Itoa(round)
				var err error
				if last, err = store.run(ctx, c); err != nil {
					errs = append(errs, fmt.Errorf("%s: %s: %w", store.name, c.line, err))
				}
				millis[i][size] = append(millis[i][size], last.took.Seconds()*1000)
			}
			r.record(c.line, ratio.SpreadOf(millis[i][0]).Median, ratio.SpreadOf(millis[i][1]).Median)
			if c.long && (last.advised || r.extra[c.line+growthKey] <= growthMax) {
				r.extra[c.line+bearableKey] = 1
			}
		}
	}
	return errors.Join(errs...)
}

// compareJob runs a job on the storage driver of both stores.
func (r *commandRun) compareJob(ctx context.Context, name, role string) error {
	var millis [2]float64
	for size, store := range r.stores {
		s, err := (&job{Role: role, Dir: store.data, Address: store.url}).run(ctx)
		if err != nil {
			return fmt.Errorf("%s: %s: %w", store.name, name, err)
		}
		millis[size] = s.Seconds * 1000
	}
	r.record(name, millis[0], millis[1])
	return nil
}

func (r *commandRun) record(name string, small, large float64) {
	r.extra[name+smallKey], r.extra[name+largeKey], r.extra[name+growthKey] = small, large, large/small
}

// scanKeys times Store.Scan.
func scanKeys(ctx context.Context, j *job) (s measure.Sample, err error) {
	err = withQuietDriver(ctx, j, func(ctx context.Context, store storeWithRegistry) error {
		began := time.Now()
		err := store.Scan(ctx, func(claim.Key) error { s.Ops++; return nil })
		s.Seconds = time.Since(began).Seconds()
		return err
	})
	return s, err
}

// purgeSteps returns the median time of the first steps of the dev tenant's purge.
func purgeSteps(ctx context.Context, j *job) (s measure.Sample, err error) {
	const steps = 21
	err = withQuietDriver(ctx, j, func(ctx context.Context, store storeWithRegistry) error {
		tenant, err := devTenant(ctx, store.Registry())
		var seconds []float64
		for step := (storage.TenantStep{Tenant: tenant, Limit: storage.TenantStepMax}); err == nil && len(seconds) < steps; {
			var purged storage.Purged
			began := time.Now()
			purged, err = store.Purge(ctx, step)
			seconds = append(seconds, time.Since(began).Seconds())
			if step.Cursor = purged.Cursor; step.Cursor == nil {
				break
			}
		}
		s.Ops, s.Seconds = 1, ratio.SpreadOf(seconds).Median
		return err
	})
	return s, err
}

// withQuietDriver is withDriver without the embedded store's Bloom filter, whose rebuild is a scan too.
func withQuietDriver(ctx context.Context, j *job, fn func(context.Context, storeWithRegistry) error) error {
	if j.Address != "" {
		return withDriver(ctx, j, 0, fn)
	}
	j.NoFilter = true
	return withStore(ctx, j, func(ctx context.Context, store *pebble.Store) error { return fn(ctx, store) })
}
