package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
)

// stallMax replaces the stores' default timeouts, so that a slow disk or database only increases
// latency. With the defaults, one short stall would fail claims and abort the benchmark.
const stallMax = time.Minute

// sqlConfig configures a SQL store that a benchmark job calls directly, without the SDK's retries.
func sqlConfig(url string) sqlstore.Config {
	return sqlstore.Config{URL: url, AcquireTimeout: stallMax, ConnectTimeout: stallMax, LockTimeout: stallMax, CallTimeout: stallMax}
}

const batchLen = claim.BatchItemsMax

// withStore opens the job's embedded store and runs the callback alongside the store's background
// work.
func withStore(ctx context.Context, j *job, fn func(context.Context, *pebble.Store) error) error {
	store, err := pebble.Open(pebble.Config{Dir: j.Dir, Clock: time.Now, NoFilter: j.NoFilter, StallMax: stallMax})
	if err != nil {
		return err
	}
	return errors.Join(withBackground(ctx, store.Run, func(ctx context.Context) error { return fn(ctx, store) }), store.Close())
}

// insertFresh claims at least n new events, in whole batches.
func insertFresh(ctx context.Context, store storage.Store, n int) error {
	gen := newEventGenerator()
	return parallel(ctx, runtime.NumCPU(), (n+batchLen-1)/batchLen, func(int) error {
		_, err := store.InsertOrGet(ctx, gen.requests(batchLen))
		return err
	})
}

type storeWithRegistry interface {
	storage.Store
	Registry() registry.Registry
}

// withDriver opens the job's embedded or SQL store and passes it to the callback. The store's clock
// is set back by the given duration.
func withDriver(ctx context.Context, j *job, ago time.Duration, fn func(context.Context, storeWithRegistry) error) error {
	clock := func() time.Time { return time.Now().Add(-ago) }
	if j.Address == "" {
		store, err := pebble.Open(pebble.Config{Dir: j.Dir, Clock: clock, StallMax: stallMax})
		if err != nil {
			return err
		}
		return errors.Join(withBackground(ctx, store.Run, func(ctx context.Context) error { return fn(ctx, store) }), store.Close())
	}
	c := sqlConfig(j.Address)
	if ago != 0 {
		c.Clock = clock
	}
	store, err := sqlstore.Open(ctx, c)
	if err != nil {
		return err
	}
	return errors.Join(fn(ctx, store), store.Close())
}

// claimAndComplete claims new events in one call and completes them in another.
func claimAndComplete(ctx context.Context, store storage.Store, reqs []claim.Request, result func() []byte) error {
	found, err := store.InsertOrGet(ctx, reqs)
	if err != nil {
		return err
	}
	ts := make([]claim.Transition, len(reqs))
	for i := range reqs {
		rec := &found[i].Record
		if err := checkGranted(&found[i], &reqs[i]); err != nil {
			return err
		}
		done := claim.Completion{Outcome: claim.Succeeded, Body: result()}.Summed()
		ts[i] = claim.Transition{Kind: claim.Complete, Key: reqs[i].Key, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: &done}
	}
	return completeAll(ctx, store, ts)
}

func checkGranted(found *storage.Found, r *claim.Request) error {
	if rec := &found.Record; found.Err != nil || rec.State != claim.InProgress || rec.AttemptID != r.Attempt {
		return fmt.Errorf("a new event has the state %s: %w", rec.State, found.Err)
	}
	return nil
}

func completeAll(ctx context.Context, store storage.Store, ts []claim.Transition) error {
	found, err := store.Transition(ctx, ts)
	for i := range found {
		if err == nil && (found[i].Err != nil || !found[i].Applied || found[i].Record.State != claim.Completed) {
			err = fmt.Errorf("a completed event has the state %s: %w", found[i].Record.State, found[i].Err)
		}
	}
	return err
}

// linkTree copies an embedded store's directory. It hard-links table and blob files, which never
// change once written.
func linkTree(from, to string) error {
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		target := filepath.Join(to, rel)
		switch {
		case d.IsDir():
			return os.MkdirAll(target, 0o700)
		case rel == pebble.StampName: // with it, the store would refuse to open the copy
			return nil
		case filepath.Ext(path) == ".sst", filepath.Ext(path) == ".blob":
			return os.Link(path, target) //nolint:gosec // this run created both directories
		}
		data, err := os.ReadFile(path) //nolint:gosec // this run created the directory
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, 0o600)
	})
}
