package storagetest

import (
	"context"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// otherTenants sort on both sides of testTenant, to catch wrong range bounds.
var otherTenants = []claim.TenantID{testTenant - 1, testTenant + 1, testTenant << 8, 1 << 40}

// These cases cover Store.Purge, which deletes all records of one tenant in steps.
var purgeCases = []testCase{
	{"purge/nothing", func(e *env) { e.wantPurged(storage.TenantStep{Tenant: testTenant, Limit: 10}, 0) }},
	{"purge/every-state", func(e *env) { purgeStates(e, storage.TenantStepMax) }},
	{"purge/every-state-in-small-steps", func(e *env) { purgeStates(e, 3) }},
	{"purge/every-state-one-by-one", func(e *env) { purgeStates(e, 1) }},
	{"purge/odd-keys", func(e *env) {
		keys := oddKeys()
		for i, k := range keys {
			e.granted(requestFor(k, i+1))
		}
		others := otherTenantRecords(e)
		e.wantPurged(storage.TenantStep{Tenant: testTenant, Limit: 7}, len(keys))
		e.wantGone(keys)
		e.wantScan(keysOfRecords(others)...)
	}},
	{"purge/results-go-too", func(e *env) {
		// A new record with the same key must not inherit the purged result.
		rec := e.mustApply(e.transition(complete(e.granted(request("a", 1)), new(claim.Completion{
			Outcome: claim.Succeeded, Body: pseudorandomBytes(50_000, 1),
		}.Summed()))))
		e.wantPurged(storage.TenantStep{Tenant: testTenant, Limit: 10}, 1)
		e.clock.Advance(testLease)
		again := e.granted(request("a", 2))
		if again.Fence <= rec.Fence {
			e.Fatalf("fence after a purge = %d, want above %d", again.Fence, rec.Fence)
		}
		e.wantStored(e.mustApply(e.transition(complete(again, new(claim.Completion{
			Outcome: claim.Succeeded, Body: pseudorandomBytes(40_000, 2),
		}.Summed())))))
	}},
	{"purge/cursor-lost", func(e *env) {
		keys := insertKeys(e, 40)
		step := storage.TenantStep{Tenant: testTenant, Limit: 3}
		for range 4 {
			purged := e.purgeStep(step)
			e.purgeStep(step) // a retry, as after a lost response
			if step.Cursor = purged.Cursor; step.Cursor == nil {
				e.Fatalf("the purge of %d records in steps of %d finished too early", len(keys), step.Limit)
			}
		}
		step.Cursor = nil
		e.purge(step, func() {})
		e.wantGone(keys)
		e.wantPurged(step, 0)
	}},
	{"purge/what-expired-or-was-swept-meanwhile", func(e *env) {
		keys := insertKeys(e, 20)
		steps := 0
		e.purge(storage.TenantStep{Tenant: testTenant, Limit: 3}, func() {
			if steps++; steps == 2 {
				e.clock.Advance(2 * testRetention)
				e.sweepAll(5, func() {})
			}
		})
		e.wantGone(keys)
	}},
	{"purge/bad-steps-are-refused", func(e *env) {
		e.wantBadStepsRejected(func(step storage.TenantStep) (cursor []byte, err error) {
			purged, err := e.store.Purge(e.Context(), step)
			return purged.Cursor, err
		})
	}},
	// A purge does not disturb other tenants' claims.
	{"purge/beside-claims-of-others", purgeDuringClaims},
}

func (e *env) purgeStep(step storage.TenantStep) storage.Purged {
	e.Helper()
	purged, err := e.store.Purge(e.Context(), step)
	if err != nil {
		e.Fatalf("Purge %+v: %v", step, err)
	}
	if purged.Looked > step.Limit || purged.Deleted > purged.Looked {
		e.Fatalf("Purge with limit %d = %+v, want deleted <= scanned <= limit", step.Limit, purged)
	}
	return purged
}

// purge deletes all of a tenant's records, one step (page) at a time, and returns their number.
func (e *env) purge(step storage.TenantStep, betweenSteps func()) (deleted int) {
	e.Helper()
	for range pagesMax {
		purged := e.purgeStep(step)
		deleted += purged.Deleted
		if step.Cursor = purged.Cursor; step.Cursor == nil {
			return deleted
		}
		betweenSteps()
	}
	e.Fatalf("Purge %+v does not end within %d steps", step, pagesMax)
	return 0
}

func (e *env) wantPurged(step storage.TenantStep, want int) {
	e.Helper()
	if got := e.purge(step, func() {}); got != want {
		e.Fatalf("Purge %+v deleted %d records, want %d", step, got, want)
	}
}

// wantGone checks that Get, List, Tally and Scan find no record of testTenant.
func (e *env) wantGone(keys []claim.Key) {
	e.Helper()
	for batch := range slices.Chunk(keys, claim.BatchItemsMax) {
		e.wantAbsent(batch...)
	}
	e.wantList(storage.List{Tenant: testTenant})
	e.wantTally(testTenant, nil)
	err := e.store.Scan(e.Context(), func(k claim.Key) error {
		if k.Tenant == testTenant {
			return fmt.Errorf("%+v is still there", k)
		}
		return nil
	})
	if err != nil {
		e.Fatalf("Scan: %v", err)
	}
}

// otherTenantRecords inserts records for other tenants, with testTenant's consumer and event IDs.
func otherTenantRecords(e *env) []claim.Record {
	e.Helper()
	var recs []claim.Record
	for _, tenant := range otherTenants {
		for i := range 5 {
			k := claim.Key{Tenant: tenant, Consumer: "inventory", EventID: fmt.Sprintf("completed-%d", i)}
			rec := e.granted(requestFor(k, i+1))
			if i%2 == 0 {
				rec = e.mustApply(e.transition(complete(rec, new(claim.Completion{
					Outcome: claim.Succeeded, Body: pseudorandomBytes(i*3000, i),
				}.Summed()))))
			}
			recs = append(recs, rec)
		}
	}
	return recs
}

func keysOfRecords(recs []claim.Record) []claim.Key {
	keys := make([]claim.Key, len(recs))
	for i := range recs {
		keys[i] = recs[i].Key
	}
	return keys
}

func insertKeys(e *env, n int) []claim.Key {
	e.Helper()
	reqs := manyRequests(n)
	keys := make([]claim.Key, n)
	for i, f := range e.insert(reqs...) {
		keys[i] = f.Record.Key
	}
	return keys
}

// purgeStates checks that a purge deletes its tenant's records in every state, and no others.
func purgeStates(e *env, limit int) {
	others := otherTenantRecords(e)
	var keys []claim.Key
	for _, recs := range statesOf(e, 2) {
		keys = append(keys, keysOfRecords(recs)...)
	}
	e.wantPurged(storage.TenantStep{Tenant: testTenant, Limit: limit}, len(keys))
	e.wantGone(keys)
	for _, rec := range others {
		e.wantStored(rec)
	}
	e.wantScan(keysOfRecords(others)...)
}

// purgeDuringClaims checks that a purge does not affect other tenants' concurrent claims.
func purgeDuringClaims(e *env) {
	const rounds = 30
	keys := insertKeys(e, 100)
	type answer struct {
		found []storage.Found
		err   error
	}
	answers := make(chan answer, rounds)
	ctx := e.Context()
	go func() {
		defer close(answers)
		for i := range rounds {
			var reqs []claim.Request
			for _, tenant := range otherTenants {
				reqs = append(reqs, requestFor(claim.Key{Tenant: tenant, Consumer: "inventory", EventID: fmt.Sprint(i)}, i+1))
			}
			found, err := claimAndComplete(ctx, e.store, reqs)
			answers <- answer{found, err}
		}
	}()
	deleted := e.purge(storage.TenantStep{Tenant: testTenant, Limit: 5}, func() {})
	for a := range answers {
		if a.err != nil {
			e.Fatalf("claim during a purge: %v", a.err)
		}
		for _, f := range a.found {
			if f.Err != nil || !f.Applied {
				e.Fatalf("completion during a purge = %+v, want it applied", f)
			}
			e.wantStored(f.Record)
		}
	}
	if deleted != len(keys) {
		e.Errorf("%d records were deleted, want %d", deleted, len(keys))
	}
	e.wantGone(keys)
}

func claimAndComplete(ctx context.Context, store storage.Store, reqs []claim.Request) ([]storage.Found, error) {
	found, err := store.InsertOrGet(ctx, reqs)
	if err != nil {
		return nil, err
	}
	var ts []claim.Transition
	for i := range found {
		if found[i].Err != nil {
			return nil, found[i].Err
		}
		ts = append(ts, complete(found[i].Record, result(found[i].Record.Key.EventID)))
	}
	return store.Transition(ctx, ts)
}
