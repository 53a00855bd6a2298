package storagetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

var sweepRaceCases = []testCase{
	{"sweep/revived-between-steps-is-kept", sweepRevived},
	{"sweep/race-with-writers", sweepRace},
}

// sweepRevived checks that expired records survive if they are rewritten between sweep steps.
func sweepRevived(e *env) {
	const n = 60
	recs := e.insert(manyRequests(n)...)
	e.goTo(recs[0].Record.ExpiresAt.Add(e.grace))
	revived, next := map[claim.Key]claim.Record{}, 0
	deleted := e.sweepAll(3, func() {
		if next >= n {
			return
		}
		rec := recs[n-1-next].Record // may already be deleted, because the sweep order depends on the store
		var f storage.Found
		if next++; next%2 == 0 {
			f = e.transition(complete(rec, result("late")))[0]
		} else {
			req := requestFor(rec.Key, 2)
			f = e.replace(swapOf(claim.BeginAnew, rec, &req))[0]
		}
		if f.Applied {
			revived[rec.Key] = f.Record
		}
	})
	for _, want := range revived {
		e.wantStored(want)
	}
	// A second sweep deletes any records that the first one passed over.
	deleted += e.sweepAll(storage.SweepLimitMax, func() {})
	if deleted+len(revived) != n {
		e.Fatalf("%d deleted and %d revived, want %d in total", deleted, len(revived), n)
	}
}

// sweepRace is like sweepRevived, with concurrent sweepers and writers.
func sweepRace(e *env) {
	const rounds, n, sweepers, writers = 2, 200, 2, 4
	shards := e.shards()
	for round := range rounds {
		reqs := manyRequests(n)
		for i := range reqs {
			reqs[i].Key.EventID += fmt.Sprintf(", round %d", round)
		}
		recs := make([]claim.Record, n)
		for i, f := range e.insert(reqs...) {
			recs[i] = f.Record
		}
		e.goTo(recs[0].ExpiresAt.Add(e.grace))

		ctx, cancel := context.WithCancel(e.Context())
		errs, revived := make([]error, sweepers+writers), make([]map[claim.Key]claim.Record, writers)
		begin := make(chan struct{})
		var sweeping, writing sync.WaitGroup
		for i := range sweepers {
			sweeping.Go(func() { <-begin; errs[i] = sweepUntil(ctx, e.store, shards) })
		}
		for i := range writers {
			mine := recs[i*n/writers : (i+1)*n/writers]
			writing.Go(func() { <-begin; revived[i], errs[sweepers+i] = revive(ctx, e.store, mine) })
		}
		close(begin)
		writing.Wait()
		cancel()
		sweeping.Wait()
		if err := errors.Join(errs...); err != nil {
			e.Fatalf("%v", err)
		}
		wantRevived(e, recs, revived)
	}
}

// wantRevived checks that exactly the rewritten records survive a full sweep.
func wantRevived(e *env, recs []claim.Record, revived []map[claim.Key]claim.Record) {
	e.Helper()
	e.sweepAll(storage.SweepLimitMax, func() {})
	all := map[claim.Key]claim.Record{}
	for _, some := range revived {
		maps.Copy(all, some)
	}
	for _, rec := range recs {
		if want, ok := all[rec.Key]; ok {
			e.wantStored(want)
		} else {
			e.wantAbsent(rec.Key)
		}
	}
}

// reviveAttempt is the attempt number for claiming expired records again. No existing record uses
// it.
const reviveAttempt = 10_000

// revive rewrites recs in reverse order during a sweep, and returns the records that it stored.
func revive(ctx context.Context, store storage.Store, recs []claim.Record) (map[claim.Key]claim.Record, error) {
	revived := map[claim.Key]claim.Record{}
	for i := range recs {
		rec := recs[len(recs)-1-i]
		req := requestFor(rec.Key, reviveAttempt)
		var found []storage.Found
		var err error
		switch i % 3 {
		case 0:
			found, err = store.Transition(ctx, []claim.Transition{complete(rec, result("late"))})
		case 1:
			found, err = store.Replace(ctx, []claim.Swap{swapOf(claim.BeginAnew, rec, &req)})
		default: // succeeds only if the record has already been swept
			found, err = store.InsertOrGet(ctx, []claim.Request{req})
		}
		if err != nil {
			return nil, fmt.Errorf("write against sweeps: %w", err)
		}
		f := found[0]
		if f.Err != nil {
			return nil, fmt.Errorf("write against sweeps: %w", f.Err)
		}
		if f.Applied || f.Record.AttemptID == attempt(reviveAttempt) {
			revived[rec.Key] = f.Record
		}
	}
	return revived, nil
}

func sweepUntil(ctx context.Context, store storage.Store, shards int) error {
	cursors := make([][]byte, shards)
	for shard := 0; ctx.Err() == nil; shard = (shard + 1) % shards {
		s, err := store.Sweep(ctx, storage.Sweep{Shard: shard, Cursor: cursors[shard], Limit: 5})
		if err != nil && ctx.Err() == nil {
			return fmt.Errorf("sweep against writers: %w", err)
		}
		cursors[shard] = s.Cursor
	}
	return nil
}
