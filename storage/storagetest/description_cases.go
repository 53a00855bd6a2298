package storagetest

import (
	"bytes"
	"strings"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A claim's description is the operation and the reference that its request names, for operators to read.
var descriptionCases = []testCase{
	{"description/each-claim-of-a-batch-has-its-own", func(e *env) {
		reqs := []claim.Request{request("a", 1), request("b", 1), request("c", 1)}
		reqs[0].Description = claim.Description{Operation: "POST /\x00\x1b", Reference: strings.Repeat("é", claim.DescriptionBytesMax/2)}
		reqs[2].Description, reqs[2].Caller = claim.Description{Reference: "key-c"}, claim.Caller{}
		e.insert(reqs...)
		page, err := e.store.List(e.Context(), storage.List{Tenant: testTenant, States: []claim.State{claim.InProgress}, Limit: 10})
		if err != nil || len(page.Records) != len(reqs) {
			e.Fatalf("listed %d records, error %v; want 3", len(page.Records), err)
		}
		for i := range reqs {
			e.wantDescription(page.Records[i], reqs[i].Description)
		}
	}},
	{"description/a-takeover-keeps-or-replaces-it", func(e *env) {
		first, silent, third := request("a", 1), request("a", 2), request("a", 3)
		first.Description, third.Description = claim.Description{Operation: "POST /a", Reference: "key"}, claim.Description{Operation: "POST /b"}
		rec := e.granted(first)
		e.goTo(rec.LeaseUntil)
		rec = e.mustApply(e.replace(swapOf(claim.TakeOver, rec, &silent)))
		e.wantDescription(rec, first.Description)
		e.goTo(rec.LeaseUntil)
		rec = e.mustApply(e.replace(swapOf(claim.TakeOver, rec, &third)))
		e.wantDescription(rec, third.Description)
		// A claim after the record's expiry inherits nothing.
		e.goTo(rec.ExpiresAt)
		e.wantDescription(e.mustApply(e.replace(swapOf(claim.BeginAnew, rec, &silent))), claim.Description{})
	}},
	{"description/stays-until-the-claim-is-forgotten", func(e *env) {
		req := request("a", 1)
		req.Policy.Hold, req.Description = true, claim.Description{Operation: "POST /a", Reference: "customer-key"}
		rec := e.granted(req)
		operate := func(kind claim.SwapKind, c *claim.Completion) {
			verb := claim.Verb{Kind: kind, Key: rec.Key, Fence: rec.Fence, State: rec.State, Result: c, Actor: "operator"}
			_, swap := verb.Rule(&rec, e.now())
			rec = e.mustApply(e.replace(swap))
		}
		e.goTo(rec.LeaseUntil)
		rec = e.mustApply(e.replace(swapOf(claim.PutInDoubt, rec, nil)))
		e.wantDescription(rec, req.Description)
		operate(claim.ResolveComplete, result("paid"))
		e.wantDescription(rec, req.Description)
		operate(claim.Forget, nil)
		if stored := e.get(rec.Key)[0].Record; bytes.Contains(stored.History, []byte(req.Description.Reference)) {
			e.Errorf("a forgotten record keeps its reference: %q", stored.History)
		}
	}},
}

// wantDescription checks both rec and the record that is stored under its key.
func (e *env) wantDescription(rec claim.Record, want claim.Description) {
	e.Helper()
	if stored := e.get(rec.Key)[0].Record; rec.Description() != want || stored.Description() != want {
		e.Errorf("%s: returned %q and stored %q, want %q", rec.Key.EventID, rec.Description(), stored.Description(), want)
	}
}
