package storagetest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// lapsedAfterWrites checks that Lapsed reflects every write that extends or ends a lease.
func lapsedAfterWrites(e *env) {
	for _, c := range []struct {
		name  string
		after bool // write after the lease has expired
		move  func(rec claim.Record) claim.Record
	}{
		{"extended", false, func(rec claim.Record) claim.Record { return e.mustApply(e.transition(extend(rec, time.Hour))) }},
		{"completed", false, func(rec claim.Record) claim.Record { return e.mustApply(e.transition(complete(rec, result("one")))) }},
		{"completed late", true, func(rec claim.Record) claim.Record { return e.mustApply(e.transition(complete(rec, result("one")))) }},
		{"released late", true, func(rec claim.Record) claim.Record { return e.mustApply(e.transition(release(rec))) }},
		{"retried", true, func(rec claim.Record) claim.Record {
			return e.mustApply(e.replace(swapOf(claim.ResolveRetry, rec, nil)))
		}},
		{"released and taken over", false, func(rec claim.Record) claim.Record {
			free := e.mustApply(e.transition(release(rec)))
			e.clock.Advance(testLease / 2)
			req := requestFor(rec.Key, 2)
			return e.mustApply(e.replace(swapOf(claim.TakeOver, free, &req)))
		}},
		{"forgotten and begun anew", true, func(rec claim.Record) claim.Record {
			gone := e.mustApply(e.replace(swapOf(claim.Forget, rec, nil)))
			req := heldRequest(rec.Key.EventID, 2)
			return e.mustApply(e.replace(swapOf(claim.BeginAnew, gone, &req)))
		}},
		{"begun anew without HOLD", true, func(rec claim.Record) claim.Record {
			gone := e.mustApply(e.replace(swapOf(claim.Forget, rec, nil)))
			req := requestFor(rec.Key, 2)
			return e.mustApply(e.replace(swapOf(claim.BeginAnew, gone, &req)))
		}},
	} {
		rec := e.granted(heldRequest(c.name, 1))
		if c.after {
			e.goTo(rec.LeaseUntil)
			e.wantOverdue(rec)
		}
		moved := c.move(rec)
		e.goTo(max(e.now(), moved.LeaseUntil-1))
		e.wantOverdue()
		e.goTo(max(e.now(), moved.LeaseUntil))
		if !moved.Overdue(e.now()) {
			e.wantOverdue()
			continue
		}
		e.wantOverdue(moved)
		e.mustApply(e.replace(swapOf(claim.PutInDoubt, moved, nil)))
		e.wantOverdue()
	}
}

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
			e.Fatalf("%s: %d found", c.name, len(found))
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

// lapseSteps checks that paging returns each record once, in order of lease expiry, even with ties.
func lapseSteps(e *env) {
	const n = 90
	reqs := heldRequests(n)
	for i := range reqs {
		reqs[i].Lease = testLease + time.Duration(i/40)*time.Second
	}
	var want []claim.Record
	for _, f := range e.insert(reqs...) {
		want = append(want, f.Record)
	}
	live := heldRequest("live", 1)
	live.Lease = time.Hour
	e.granted(live)
	e.goTo(want[n-1].LeaseUntil)
	for _, limit := range []int{2, 7, 40} {
		steps := 0
		if got := e.lapsed(storage.LapseStep{Limit: limit}, func() { steps++ }); len(got) != n || steps < n/limit-e.shards() {
			e.Fatalf("%d found of %d, in %d steps of %d", len(got), n, steps, limit)
		}
	}
	e.wantOverdue(want...)
}

func lapseAfter(e *env) {
	first := e.granted(heldRequest("first", 1))
	e.clock.Advance(time.Second)
	second := e.granted(heldRequest("second", 1))
	e.goTo(second.LeaseUntil)
	for _, c := range []struct {
		after claim.Time
		want  int
	}{
		{0, 2}, {first.LeaseUntil, 2}, {first.LeaseUntil + 1, 1}, {second.LeaseUntil, 1}, {second.LeaseUntil + 1, 0}, {claim.Never, 0},
	} {
		for _, limit := range []int{1, 10} {
			if got := e.lapsed(storage.LapseStep{Limit: limit, After: c.after}, func() {}); len(got) != c.want {
				e.Errorf("after %v, in steps of %d: %d found, want %d", c.after.Std(), limit, len(got), c.want)
			}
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
