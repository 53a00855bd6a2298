package storagetest

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// These cases cover Store.Sweep, which deletes a record once it is due: a grace period after its
// expiry. A record in doubt waits for an operator, and is never due.
var sweepCases = []testCase{
	{"sweep/grace-is-half-open", func(e *env) {
		rec := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("one"))))
		e.goTo(rec.ExpiresAt.Add(e.grace) - 1)
		e.wantSwept(0)
		e.wantStored(rec)
		e.goTo(rec.ExpiresAt.Add(e.grace))
		e.wantSwept(1)
		e.wantAbsent(rec.Key)
		if again := e.granted(request("a", 1)); again.Fence <= rec.Fence {
			e.Fatalf("fence after a sweep = %d, want above %d", again.Fence, rec.Fence)
		}
	}},
	{"sweep/what-may-go-and-what-never", sweepStates},
	{"sweep/in-doubt-goes-once-it-is-resolved", func(e *env) {
		req := request("a", 1)
		req.Policy.Hold = true
		rec := e.granted(req)
		e.goTo(rec.ExpiresAt.Add(e.grace))
		e.wantSwept(0)
		doubt := e.mustApply(e.replace(swapOf(claim.PutInDoubt, rec, nil)))
		e.goTo(doubt.ExpiresAt.Add(10 * testRetention))
		e.wantSwept(0)
		s := swapOf(claim.ResolveComplete, doubt, nil)
		s.Result = result("resolved")
		done := e.mustApply(e.replace(s))
		e.wantSwept(0)
		e.goTo(done.ExpiresAt.Add(e.grace))
		e.wantSwept(1)
		e.wantAbsent(rec.Key)
	}},
	{"sweep/expiry-that-moved-is-found-again", sweepMoved},
	{"sweep/expiry-that-moved-counts-once", func(e *env) {
		// Move the expiry three times without sweeping. The old and new expiry times have all
		// passed by the final sweep, which must count the record only once.
		rec := e.granted(request("a", 1))
		for range 3 {
			e.goTo(rec.ExpiresAt.Add(e.grace / 2))
			req := request("a", 1)
			rec = e.mustApply(e.replace(swapOf(claim.Renew, rec, &req)))
		}
		e.goTo(rec.ExpiresAt.Add(e.grace))
		e.wantSwept(1)
		e.wantAbsent(rec.Key)
	}},
	{"sweep/expiry-that-came-nearer-is-found", func(e *env) {
		// Recreate the record with a much shorter retention. The sweep must use the new, earlier
		// expiry.
		req := request("a", 1)
		req.Policy.Retention = 100 * testRetention
		gone := e.mustApply(e.replace(swapOf(claim.Forget, e.mustApply(e.transition(release(e.granted(req)))), nil)))
		next := request("a", 2)
		next.Policy.Retention, next.Policy.Window = time.Minute, time.Second
		rec := e.mustApply(e.replace(swapOf(claim.BeginAnew, gone, &next)))
		if rec.ExpiresAt >= gone.ExpiresAt {
			e.Fatalf("recreated as %s, want an earlier expiry than before", show(rec))
		}
		e.goTo(rec.ExpiresAt.Add(e.grace) - 1)
		e.wantSwept(0)
		e.goTo(rec.ExpiresAt.Add(e.grace))
		e.wantSwept(1)
		e.wantAbsent(rec.Key)
	}},
	{"sweep/limit-cursor-and-end", sweepSteps},
	{"sweep/every-expired-record-in-the-end", func(e *env) {
		// Expiries over many hours, some at the same instant.
		const n = 240
		reqs := manyRequests(n)
		for i := range reqs {
			reqs[i].Policy.Retention = testRetention + time.Duration(i/2)*17*time.Minute
		}
		recs := e.insert(reqs...)
		left := n
		for i := 9; i < n; i += 10 {
			e.goTo(recs[i].Record.ExpiresAt.Add(e.grace))
			e.wantSwept(10)
			left -= 10
		}
		if left != 0 {
			e.Fatalf("%d records were never swept", left)
		}
	}},
	{"sweep/after-skips-earlier-expiries", sweepAfter},
	{"sweep/dry-run-counts-and-deletes-nothing", sweepDry},
	{"sweep/oldest-expired", func(e *env) {
		rec := e.mustApply(e.transition(release(e.granted(request("a", 1)))))
		e.goTo(rec.ExpiresAt + 1)
		for shard := range e.shards() {
			s := e.sweepStep(storage.Sweep{Shard: shard, Limit: 10})
			if s.OldestExpired != 0 && s.OldestExpired != rec.ExpiresAt {
				e.Errorf("oldest expired is %v, want none or %v", s.OldestExpired.Std(), rec.ExpiresAt.Std())
			}
		}
	}},
	{"sweep/refuses-what-is-out-of-range", func(e *env) {
		shards := e.shards()
		for _, s := range []storage.Sweep{
			{Shard: -1, Limit: 1}, {Shard: shards, Limit: 1},
			{Limit: 0}, {Limit: -1}, {Limit: storage.SweepLimitMax + 1},
		} {
			if got, err := e.store.Sweep(e.Context(), s); err == nil {
				e.Errorf("invalid request %+v was accepted: %+v", s, got)
			}
		}
		for _, garbage := range garbageCursors() {
			if got, err := e.store.Sweep(e.Context(), storage.Sweep{Limit: 1, Cursor: garbage}); !errors.Is(err, storage.ErrCursor) {
				e.Errorf("cursor %q: %+v and error %v, want %v", garbage, got, err, storage.ErrCursor)
			}
		}
	}},
}

func (e *env) sweepStep(s storage.Sweep) storage.Swept {
	e.Helper()
	swept, err := e.store.Sweep(e.Context(), s)
	switch {
	case err != nil:
		e.Fatalf("Sweep: %v", err)
	case swept.Looked > s.Limit || swept.Deleted > swept.Due || swept.Due > swept.Looked || swept.Deleted < 0:
		e.Fatalf("limit %d, but scanned %d, of which %d are due and %d deleted", s.Limit, swept.Looked, swept.Due, swept.Deleted)
	case swept.Now != e.now():
		e.Fatalf("Sweep: store time is %v, want %v", swept.Now.Std(), e.clock.Now())
	}
	return swept
}

// sweepStepsMax stops a test whose cursor makes no progress.
const sweepStepsMax = 20_000

// sweepAll sweeps every shard to its end, and returns the number of deleted records.
func (e *env) sweepAll(limit int, betweenSteps func()) int {
	e.Helper()
	deleted, steps := 0, 0
	for shard := range e.shards() {
		var cursor []byte
		for {
			s := e.sweepStep(storage.Sweep{Shard: shard, Cursor: cursor, Limit: limit})
			deleted += s.Deleted
			betweenSteps()
			if s.Cursor == nil {
				break
			}
			if steps++; steps > sweepStepsMax {
				e.Fatalf("shard %d does not end within %d steps", shard, sweepStepsMax)
			}
			cursor = s.Cursor
		}
	}
	return deleted
}

// wantSwept checks that a full sweep deletes n records, and that a second one deletes none.
func (e *env) wantSwept(n int) {
	e.Helper()
	if got := e.sweepAll(storage.SweepLimitMax, func() {}); got != n {
		e.Fatalf("swept %d records, want %d", got, n)
	}
	if got := e.sweepAll(7, func() {}); got != 0 {
		e.Fatalf("a second sweep found %d more records", got)
	}
}

// sweepStates checks that a record in any state is deleted exactly one grace period after it
// expires, unless it is in doubt.
func sweepStates(e *env) {
	recs := oneOfEach(e)
	slices.SortFunc(recs, func(a, b claim.Record) int { return int(a.ExpiresAt - b.ExpiresAt) })
	for len(recs) > 0 {
		end := recs[0].ExpiresAt.Add(e.grace)
		e.goTo(end - 1)
		e.wantSwept(0)
		e.goTo(end)
		due := 0
		for _, rec := range recs {
			if rec.Sweepable(end, e.grace) {
				due++
			}
		}
		e.wantSwept(due)
		for _, rec := range recs {
			if rec.Sweepable(end, e.grace) {
				e.wantAbsent(rec.Key)
			} else {
				e.wantStored(rec)
			}
		}
		recs = slices.DeleteFunc(recs, func(rec claim.Record) bool { return rec.ExpiresAt.Add(e.grace) <= end })
	}
}

// sweepMoved checks that a record whose expiry was extended is swept at the new time only.
func sweepMoved(e *env) {
	for _, c := range []struct {
		name string
		move func(rec claim.Record) claim.Record
	}{
		{"completed late", func(rec claim.Record) claim.Record {
			return e.mustApply(e.transition(complete(rec, result("late"))))
		}},
		{"released late", func(rec claim.Record) claim.Record { return e.mustApply(e.transition(release(rec))) }},
		{"begun anew", func(rec claim.Record) claim.Record {
			req := requestFor(rec.Key, 2)
			return e.mustApply(e.replace(swapOf(claim.BeginAnew, rec, &req)))
		}},
		{"renewed", func(rec claim.Record) claim.Record {
			req := requestFor(rec.Key, 1)
			return e.mustApply(e.replace(swapOf(claim.Renew, rec, &req)))
		}},
	} {
		rec := e.granted(request(c.name, 1))
		e.goTo(rec.ExpiresAt.Add(e.grace / 2))
		e.wantSwept(0)
		moved := c.move(rec)
		if moved.ExpiresAt <= rec.ExpiresAt {
			e.Fatalf("%s: the expiry did not move", c.name)
		}
		e.goTo(rec.ExpiresAt.Add(e.grace))
		e.wantSwept(0)
		e.goTo(moved.ExpiresAt.Add(e.grace) - 1)
		e.wantSwept(0)
		e.wantStored(moved)
		e.goTo(moved.ExpiresAt.Add(e.grace))
		e.wantSwept(1)
		e.wantAbsent(rec.Key)
	}
}

// sweepDry checks that a dry run counts exactly the due records and deletes none.
func sweepDry(e *env) {
	const n = 50
	recs := e.insert(manyRequests(n)...)
	e.goTo(recs[0].Record.ExpiresAt.Add(e.grace) - 1)
	young := e.mustApply(e.transition(complete(e.granted(request("young", 1)), result("one"))))
	dry := func(limit int) (due int) {
		for shard := range e.shards() {
			step := storage.Sweep{Shard: shard, Limit: limit, DryRun: true}
			for n := 0; n == 0 || step.Cursor != nil; n++ {
				swept := e.sweepStep(step)
				if swept.Deleted != 0 || swept.Due > swept.Looked || (swept.Due > 0) != (swept.OldestDue != 0) {
					e.Fatalf("dry run = %+v, want nothing deleted, and OldestDue set exactly if records are due", swept)
				}
				if swept.Due > 0 && swept.OldestDue != recs[0].Record.ExpiresAt {
					e.Fatalf("the oldest expired at %v, want %v", swept.OldestDue.Std(), recs[0].Record.ExpiresAt.Std())
				}
				if due, step.Cursor = due+swept.Due, swept.Cursor; n > sweepStepsMax {
					e.Fatalf("shard %d does not end", shard)
				}
			}
		}
		return due
	}
	if got := dry(100); got != 0 {
		e.Fatalf("%d records are reported as due before their grace period ends", got)
	}
	e.goTo(recs[0].Record.ExpiresAt.Add(e.grace))
	for _, limit := range []int{7, storage.SweepLimitMax} {
		if got := dry(limit); got != n {
			e.Fatalf("%d records are due, want %d, in steps of %d", got, n, limit)
		}
	}
	e.wantStored(recs[0].Record)
	e.wantSwept(n)
	if got := dry(100); got != 0 {
		e.Fatalf("%d records are due after a sweep, want 0", got)
	}
	e.wantStored(young)
}

// sweepAfter checks that a sweep skips records that expired well before Sweep.After.
func sweepAfter(e *env) {
	const n = 40
	old := e.granted(request("old", 1))
	e.goTo(e.now().Add(time.Minute))
	after := e.insert(manyRequests(n)...)[0].Record.ExpiresAt
	e.goTo(after.Add(e.grace))
	scanned, deleted := 0, 0
	for shard := range e.shards() {
		step := storage.Sweep{Shard: shard, Limit: 2, After: after}
		for i := 0; i == 0 || step.Cursor != nil; i++ {
			swept := e.sweepStep(step)
			scanned, deleted, step.Cursor = scanned+swept.Looked, deleted+swept.Deleted, swept.Cursor
			if i > sweepStepsMax {
				e.Fatalf("shard %d does not end", shard)
			}
		}
	}
	if scanned != n || deleted != n {
		e.Fatalf("scanned %d records and deleted %d, want %d", scanned, deleted, n)
	}
	e.wantStored(old)
	e.wantSwept(1)
}

func sweepSteps(e *env) {
	const n, limit = 120, 7
	recs := e.insert(manyRequests(n)...)
	kept := e.granted(func() claim.Request {
		r := request("kept", 1)
		r.Policy.Retention = 10 * testRetention
		return r
	}())
	e.goTo(recs[0].Record.ExpiresAt.Add(e.grace))
	steps := 0
	if got := e.sweepAll(limit, func() { steps++ }); got != n {
		e.Fatalf("swept %d of %d in steps of %d", got, n, limit)
	}
	if steps < n/limit {
		e.Fatalf("swept %d records in only %d steps, although the limit is %d", n, steps, limit)
	}
	e.wantStored(kept)
	for i := range recs {
		e.wantAbsent(key(fmt.Sprintf("event-%04d", i)))
	}
}
