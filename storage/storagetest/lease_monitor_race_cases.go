package storagetest

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// The server's lease monitor calls Store.Lapsed to list overdue records (expired leases that allow
// no further attempt), and puts them in doubt. These cases race it against other writers.

// lapsedStaleSwap checks that a record cannot be put in doubt if it changed after Lapsed listed it.
func lapsedStaleSwap(e *env) {
	for _, c := range []struct {
		name string
		act  func(rec claim.Record) claim.Record
	}{
		{"completed", func(rec claim.Record) claim.Record { return e.mustApply(e.transition(complete(rec, result("one")))) }},
		{"released", func(rec claim.Record) claim.Record { return e.mustApply(e.transition(release(rec))) }},
		{"renewed", func(rec claim.Record) claim.Record {
			req := requestFor(rec.Key, 1)
			return e.mustApply(e.replace(swapOf(claim.Renew, rec, &req)))
		}},
		{"put in doubt by another", func(rec claim.Record) claim.Record {
			return e.mustApply(e.replace(swapOf(claim.PutInDoubt, rec, nil)))
		}},
	} {
		req := request(c.name, 1)
		capped(&req)
		rec := e.granted(req)
		e.goTo(rec.LeaseUntil)
		found := e.lapsed(storage.LapseStep{Limit: 1}, func() {})
		if len(found) != 1 {
			e.Fatalf("%s: Lapsed found %d records, want 1", c.name, len(found))
		}
		moved := c.act(rec)
		if f := e.replace(swapOf(claim.PutInDoubt, found[0], nil))[0]; f.Applied {
			e.Fatalf("%s: unexpectedly marked in doubt: %s", c.name, show(f.Record))
		}
		e.wantStored(moved)
		e.wantOverdue()
		if moved.State == claim.InProgress {
			e.mustApply(e.transition(complete(moved, result("one"))))
		}
	}
}

// lapseRace races two lease monitors against workers that complete late. Every completion must be
// accepted, and every other record must end up in doubt.
func lapseRace(e *env) {
	const n, monitors, owners = 200, 2, 4
	recs := e.insert(heldRequests(n)...)
	e.goTo(recs[0].Record.LeaseUntil)
	shards := e.shards()
	ctx, cancel := context.WithCancel(e.Context())
	defer cancel()
	errs, begin := make([]error, monitors+owners), make(chan struct{})
	var monitoring, owning sync.WaitGroup
	for i := range monitors {
		monitoring.Go(func() { <-begin; errs[i] = monitorUntil(ctx, e.store, shards) })
	}
	for i := range owners {
		owning.Go(func() {
			<-begin
			for j := i; j < n && errs[monitors+i] == nil; j += 2 * owners { // completes half of the records
				found, err := e.store.Transition(ctx, []claim.Transition{complete(recs[j].Record, result("late"))})
				if err == nil && !found[0].Applied {
					err = fmt.Errorf("the completion of %s was refused", show(found[0].Record))
				}
				errs[monitors+i] = err
			}
		})
	}
	close(begin)
	owning.Wait()
	cancel()
	monitoring.Wait()
	if err := errors.Join(errs...); err != nil {
		e.Fatalf("%v", err)
	}
	if err := monitorOnce(e.Context(), e.store, shards); err != nil {
		e.Fatalf("%v", err)
	}
	for j := range recs {
		want := claim.InDoubt
		if j%(2*owners) < owners {
			want = claim.Completed
		}
		if got := e.get(recs[j].Record.Key)[0].Record; got.State != want {
			e.Fatalf("record %d is %s, want %s", j, show(got), want)
		}
	}
	e.wantOverdue()
}

func monitorUntil(ctx context.Context, store storage.Store, shards int) error {
	for ctx.Err() == nil {
		if err := monitorOnce(ctx, store, shards); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// monitorOnce puts every overdue record in doubt.
func monitorOnce(ctx context.Context, store storage.Store, shards int) error {
	for shard := range shards {
		for step := (storage.LapseStep{Shard: shard, Limit: 10}); ; {
			lapses, err := store.Lapsed(ctx, step)
			if err != nil {
				return fmt.Errorf("find what is overdue: %w", err)
			}
			var swaps []claim.Swap
			for i := range lapses.Records {
				swaps = append(swaps, swapOf(claim.PutInDoubt, lapses.Records[i], nil))
			}
			if _, err := store.Replace(ctx, swaps); err != nil {
				return fmt.Errorf("put in doubt: %w", err)
			}
			if step.Cursor = lapses.Cursor; step.Cursor == nil {
				break
			}
		}
	}
	return nil
}
