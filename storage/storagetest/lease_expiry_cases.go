package storagetest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// These cases cover Store.Lapsed, which lists overdue records. A record is overdue if its lease has
// expired and its policy forbids another attempt, through either HOLD or a cap on attempts.

var lapseCases = []testCase{
	{"lapsed/lease-is-half-open", func(e *env) {
		e.wantOverdue()
		rec := e.granted(heldRequest("a", 1))
		e.goTo(rec.LeaseUntil - 1)
		e.wantOverdue()
		e.goTo(rec.LeaseUntil)
		e.wantOverdue(rec)
		e.goTo(rec.ExpiresAt.Add(100 * testRetention)) // under HOLD, an unresolved record never expires
		e.wantOverdue(rec)
	}},
	{"lapsed/what-is-found-and-what-not", func(e *env) {
		var keys []claim.Key
		for _, recs := range statesOf(e, 3) {
			for i := range recs {
				keys = append(keys, recs[i].Key)
			}
		}
		e.wantOverdueOf(9, keys) // the records with short leases: six under HOLD, three at the attempt cap
		e.clock.Advance(testLease)
		e.wantOverdueOf(18, keys) // plus nine records with leases of the default length
		e.clock.Advance(100 * testRetention)
		e.wantOverdueOf(24, keys) // none of them expires, and nor do the six with a finished step
	}},
	{"lapsed/at-the-cap-never-expires", func(e *env) {
		req := request("a", 1)
		req.Policy.AttemptsMax = 2
		first := e.granted(req)
		e.goTo(first.LeaseUntil)
		e.wantOverdue()
		next := requestFor(req.Key, 2)
		last := e.mustApply(e.replace(swapOf(claim.TakeOver, first, &next)))
		e.goTo(last.LeaseUntil - 1)
		e.wantOverdue()
		e.goTo(last.LeaseUntil)
		e.wantOverdue(last)
		e.goTo(last.ExpiresAt - 1)
		e.wantOverdue(last)
		e.goTo(last.ExpiresAt.Add(e.grace))
		e.wantSwept(0)
		e.wantOverdue(last)
	}},
	{"lapsed/whatever-happens-to-the-record", lapsedAfterWrites},
	{"lapsed/put-in-doubt", func(e *env) {
		recs := e.insert(heldRequests(20)...)
		e.goTo(recs[0].Record.LeaseUntil)
		found := e.lapsed(storage.LapseStep{Limit: storage.LapseLimitMax}, func() {})
		swaps := make([]claim.Swap, len(found))
		for i := range found {
			swaps[i] = swapOf(claim.PutInDoubt, found[i], nil)
		}
		e.mustApply(e.replace(swaps...))
		if len(found) != len(recs) {
			e.Fatalf("Lapsed found %d records, want %d", len(found), len(recs))
		}
		e.wantOverdue()
	}},
	{"lapsed/moved-on-before-it-is-put-in-doubt", lapsedStaleSwap},
	{"lapsed/race-with-owners", lapseRace},
	{"lapsed/limit-cursor-and-order", lapseSteps},
	{"lapsed/after", lapseAfter},
	{"lapsed/odd-keys-and-tenants", func(e *env) {
		keys := oddKeys()
		for _, tenant := range []claim.TenantID{1, 255, 256, 1 << 32} {
			keys = append(keys, claim.Key{Tenant: tenant, Consumer: "c", EventID: "e"})
		}
		var want []claim.Record
		for i, k := range keys {
			req := requestFor(k, i+1)
			hold(&req)
			want = append(want, e.granted(req))
		}
		e.clock.Advance(testLease)
		e.wantOverdue(want...)
	}},
	{"lapsed/nothing-of-what-was-purged", func(e *env) {
		e.insert(heldRequests(30)...)
		other := heldRequest("other", 1)
		other.Key.Tenant++
		kept := e.granted(other)
		e.purge(storage.TenantStep{Tenant: testTenant, Limit: 7}, func() {})
		e.goTo(kept.LeaseUntil)
		e.wantOverdue(kept)
	}},
	{"lapsed/while-others-write", func(e *env) {
		recs := e.insert(heldRequests(60)...)
		e.goTo(recs[0].Record.LeaseUntil)
		stays, n := map[claim.Key]bool{}, 0
		for i := range recs {
			stays[recs[i].Record.Key] = i%2 == 0
		}
		found := e.lapsed(storage.LapseStep{Limit: 3}, func() {
			if i := 2*n + 1; i < len(recs) {
				e.mustApply(e.transition(complete(recs[i].Record, result("late"))))
			}
			n++
			e.granted(heldRequest(fmt.Sprint("new ", n), 1))
		})
		for i := range found {
			delete(stays, found[i].Key)
		}
		maps.DeleteFunc(stays, func(_ claim.Key, stays bool) bool { return !stays })
		if len(stays) > 0 {
			e.Fatalf("Lapsed missed %d records that were overdue throughout", len(stays))
		}
	}},
	{"lapsed/refuses-what-is-out-of-range", func(e *env) {
		shards := e.shards()
		for _, s := range []storage.LapseStep{
			{Shard: -1, Limit: 1}, {Shard: shards, Limit: 1}, {Limit: 0}, {Limit: -1}, {Limit: storage.LapseLimitMax + 1},
		} {
			if got, err := e.store.Lapsed(e.Context(), s); err == nil {
				e.Errorf("invalid request %+v was accepted: %+v", s, got)
			}
		}
		for _, garbage := range garbageCursors() {
			if got, err := e.store.Lapsed(e.Context(), storage.LapseStep{Limit: 1, Cursor: garbage}); !errors.Is(err, storage.ErrCursor) {
				e.Errorf("cursor %q: %+v and error %v, want %v", garbage, got, err, storage.ErrCursor)
			}
		}
	}},
}

func heldRequest(event string, n int) claim.Request {
	req := request(event, n)
	hold(&req)
	return req
}

func heldRequests(n int) []claim.Request {
	reqs := manyRequests(n)
	for i := range reqs {
		hold(&reqs[i])
	}
	return reqs
}

// lapsed returns the overdue records of all shards.
func (e *env) lapsed(step storage.LapseStep, betweenSteps func()) (all []claim.Record) {
	e.Helper()
	for step.Shard = range e.shards() {
		var last claim.Time
		for step.Cursor = nil; ; betweenSteps() {
			lapses := e.lapsedStep(step)
			for i := range lapses.Records {
				if until := lapses.Records[i].LeaseUntil; until >= last {
					last = until
				} else {
					e.Fatalf("Lapsed: a lease that expired at %v follows one that expired at %v, want ascending order", until.Std(), last.Std())
				}
			}
			all = append(all, lapses.Records...)
			if len(all) > pagesMax {
				e.Fatalf("Lapsed does not terminate")
			}
			if step.Cursor = lapses.Cursor; step.Cursor == nil {
				break
			}
		}
	}
	return all
}

func (e *env) lapsedStep(step storage.LapseStep) storage.Lapses {
	e.Helper()
	lapses, err := e.store.Lapsed(e.Context(), step)
	switch {
	case err != nil:
		e.Fatalf("Lapsed: %v", err)
	case lapses.Looked > step.Limit || len(lapses.Records) > lapses.Looked:
		e.Fatalf("Lapsed: limit %d, but scanned %d and found %d", step.Limit, lapses.Looked, len(lapses.Records))
	case lapses.Now != e.now():
		e.Fatalf("Lapsed: store time is %v, want %v", lapses.Now.Std(), e.clock.Now())
	case lapses.Cursor != nil && lapses.Looked == 0:
		e.Fatalf("Lapsed: a step examined no records but returned a cursor")
	}
	return lapses
}

// wantOverdue checks that Lapsed returns exactly these records.
func (e *env) wantOverdue(want ...claim.Record) {
	e.Helper()
	limits := []int{1}
	if len(want) > 1 {
		limits = []int{2, storage.LapseLimitMax}
	}
	for _, limit := range limits {
		got := e.lapsed(storage.LapseStep{Limit: limit}, func() {})
		if len(got) != len(want) {
			e.Fatalf("Lapsed in steps of %d found %d records, want %d", limit, len(got), len(want))
		}
		slices.SortFunc(got, func(a, b claim.Record) int { return compareKeys(a.Key, b.Key) })
		slices.SortFunc(want, func(a, b claim.Record) int { return compareKeys(a.Key, b.Key) })
		for i := range want {
			e.wantRecord(got[i], WithoutBody(want[i]))
		}
	}
}

// wantOverdueOf checks that n of the keys are overdue, and that Lapsed returns exactly those.
func (e *env) wantOverdueOf(n int, keys []claim.Key) {
	e.Helper()
	var want []claim.Record
	for _, f := range e.get(keys...) {
		if f.Record.Overdue(e.now()) {
			want = append(want, f.Record)
		}
	}
	if len(want) != n {
		e.Fatalf("%d records are overdue, want %d", len(want), n)
	}
	e.wantOverdue(want...)
}

// lapsedAfterWrites checks that Lapsed reflects every write that extends or ends a lease.
func lapsedAfterWrites(e *env) {
	for _, c := range []struct {
		name  string
		after bool // write after the lease has expired
		write func(rec claim.Record) claim.Record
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
		moved := c.write(rec)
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
			e.Fatalf("Lapsed found %d records, want %d; it took %d steps of %d", len(got), n, steps, limit)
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
