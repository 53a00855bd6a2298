package storagetest

import (
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// These cases cover Store.InsertOrGet. A key is "taken" if it has a record, which the call must return
// unchanged. From the time Request.InsertBefore, an event is too old to get a new record.
var insertCases = []testCase{
	{"insert/fresh", func(e *env) {
		rec := e.granted(request("a", 1))
		e.wantStored(rec)
	}},
	{"insert/fresh-with-its-outcome", func(e *env) {
		req := request("a", 1)
		req.Record = result("one")
		rec := e.granted(req)
		if rec.State != claim.Completed || rec.Version != 1 {
			e.Fatalf("a one-shot claim is stored as %s, want it completed at version 1", show(rec))
		}
		e.wantStored(rec)
	}},
	{"insert/taken", func(e *env) {
		first := e.granted(request("a", 1))
		e.clock.Advance(testLease / 2)
		other := request("a", 2)
		other.Digests, other.Record = nil, result("two")
		e.wantRecord(e.insert(other)[0].Record, first)
		e.wantStored(first)
	}},
	{"insert/resend", func(e *env) {
		first := e.granted(request("a", 1))
		e.clock.Advance(testLease / 2)
		e.wantRecord(e.insert(request("a", 1))[0].Record, first)
		e.wantStored(first)
	}},
	{"insert/taken-in-every-state", insertTakenInEveryState},
	{"insert/too-old-from-exactly-insert-before", insertTooOld},
	{"insert/too-old-counts-for-absent-keys-only", func(e *env) {
		first := e.granted(request("a", 1))
		late := request("a", 2)
		late.InsertBefore = 0
		e.wantRecord(e.insert(late)[0].Record, first)
	}},
	{"insert/order-of-the-batch", insertOrder},
	{"insert/repeated-key", func(e *env) {
		reqs := []claim.Request{request("a", 1), request("b", 1), request("a", 2)}
		wantError(e, storage.ErrRepeatedKey, func() ([]storage.Found, error) { return e.store.InsertOrGet(e.Context(), reqs) })
		e.wantAbsent(key("a"), key("b"))
	}},
	{"insert/largest-batch", func(e *env) {
		found := e.insert(manyRequests(claim.BatchItemsMax)...)
		for i := range found {
			if found[i].Record.AttemptID != attempt(i) {
				e.Fatalf("item %d is not what was inserted: %s", i, show(found[i].Record))
			}
		}
	}},
	{"insert/batch-too-large", func(e *env) {
		reqs := manyRequests(claim.BatchItemsMax + 1)
		wantError(e, storage.ErrBatchTooLarge, func() ([]storage.Found, error) { return e.store.InsertOrGet(e.Context(), reqs) })
		e.wantAbsent(reqs[0].Key, reqs[claim.BatchItemsMax].Key)
	}},
	{"insert/empty-batch", func(e *env) { e.insert() }},
}

// insertTakenInEveryState checks that an insert never overwrites a record, even an expired one.
func insertTakenInEveryState(e *env) {
	recs := oneOfEach(e)
	for _, at := range []claim.Time{e.now(), recs[0].ExpiresAt + 10*claim.Time(testRetention.Microseconds())} {
		e.goTo(at)
		for _, rec := range recs {
			found := e.insert(requestFor(rec.Key, 99))
			e.wantRecord(found[0].Record, rec)
			e.wantStored(rec)
		}
	}
}

func insertTooOld(e *env) {
	now := e.now()
	for _, c := range []struct {
		event        string
		insertBefore claim.Time
		stored       bool
	}{
		{"zero", 0, false},
		{"one before", now - 1, false},
		{"exactly", now, false},
		{"one after", now + 1, true},
		{"never", claim.Never, true},
	} {
		req := request(c.event, 1)
		req.InsertBefore = c.insertBefore
		found := e.insert(req)[0]
		if stored := found.Record.State != claim.Absent; stored != c.stored {
			e.Errorf("insert before %s: stored %t, want %t", c.event, stored, c.stored)
		}
		if stored := e.get(req.Key)[0].Record.State != claim.Absent; stored != c.stored {
			e.Errorf("insert before %s: %t is stored, want %t", c.event, stored, c.stored)
		}
	}
	// Here InsertBefore is reached after the request is built but before it is sent.
	req := request("resent", 1)
	req.InsertBefore = now + 5
	e.goTo(now + 5)
	if found := e.insert(req)[0]; found.Record.State != claim.Absent {
		e.Errorf("stored at its insert-before: %s", show(found.Record))
	}
}

func insertOrder(e *env) {
	old := e.granted(request("m", 1))
	tooOld := request("k", 2)
	tooOld.InsertBefore = e.now()
	reqs := []claim.Request{request("z", 2), tooOld, request("m", 2), request("a", 2)}
	found := e.insert(reqs...)
	e.wantGrant(found[0].Record, claim.Fresh(&reqs[0], e.now(), 0))
	if found[1].Record.State != claim.Absent {
		e.Errorf("too old, but stored: %s", show(found[1].Record))
	}
	e.wantRecord(found[2].Record, old)
	e.wantGrant(found[3].Record, claim.Fresh(&reqs[3], e.now(), 0))
}
