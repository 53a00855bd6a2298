package historysvc

import (
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/server/internal/deliveries"
	"github.com/warifu/warifu/storage/claim"
)

// Each key of the table is text that the event's summary must contain.
func TestSummaryAttributesEachOutcomeToTheAttemptOrOperator(t *testing.T) {
	t.Parallel()
	req := claim.Request{
		Attempt: claim.AttemptID{1}, Lease: time.Minute, Caller: claim.Caller{KeyID: "key"},
		Policy: claim.Policy{Hold: true, Window: time.Hour, Retention: time.Hour},
	}
	granted, result := claim.Fresh(&req, 1, 0), &claim.Completion{Outcome: claim.Succeeded}
	now := granted.LeaseUntil
	// The lease has just expired, and the Hold policy allows no takeover. The claim is in doubt
	// until an operator completes it, releases it for a retry, or forgets it.
	operatorAction := func(kind claim.SwapKind) claim.Record {
		v := claim.Verb{Kind: kind, Fence: granted.Fence, State: claim.InDoubt, Result: result, Actor: "op"}
		_, swap := v.Rule(&granted, now)
		next, _ := swap.Apply(&granted, now, 0)
		return next
	}
	complete := func(rec claim.Record) claim.Record {
		tr := claim.Transition{Kind: claim.Complete, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: result}
		next, _, _ := tr.Apply(&rec, now)
		return next
	}
	regrant := func(rec claim.Record) claim.Record {
		second := req
		second.Attempt, second.InsertBefore = claim.AttemptID{2}, claim.Never
		step := claim.Decide(&rec, &second, now)
		next, _ := step.Swap.Apply(&rec, now, 0)
		return next
	}
	resolveLive := func(rec claim.Record) claim.Record {
		v := claim.Verb{Kind: claim.ResolveComplete, Fence: rec.Fence, State: rec.State, Result: result, Actor: "op"}
		_, swap := v.Rule(&rec, now-1)
		next, _ := swap.Apply(&rec, now-1, 0)
		return next
	}
	released, _, _ := (&claim.Transition{Kind: claim.Release, Attempt: granted.AttemptID, Fence: granted.Fence}).Apply(&granted, now-1)
	// Records of an earlier release have no history.
	legacy := operatorAction(claim.ResolveComplete)
	legacy.History = nil

	for want, e := range map[string]event{
		"must resolve":                          {record: granted},
		"Attempt 1 completed":                   {record: complete(granted)},
		"An operator resolved":                  {record: operatorAction(claim.ResolveComplete)},
		"completed, after the lease of attempt": {record: operatorAction(claim.ResolveComplete)},
		"while attempt 1 was running":           {record: resolveLive(granted)},
		"after attempt 1 was released":          {record: resolveLive(released)},
		"An operator released":                  {record: operatorAction(claim.ResolveRetry)},
		"An operator forgot":                    {record: operatorAction(claim.Forget)},
		"an operator had released":              {record: complete(operatorAction(claim.ResolveRetry))},
		"an operator requested a retry":         {record: regrant(operatorAction(claim.ResolveRetry))},
		"an operator had forgotten":             {record: regrant(operatorAction(claim.Forget))},
		"audit log":                             {record: legacy},
		"2 deliveries were rejected as TOO_OLD": {deliveries: []deliveries.Entry{{Decision: claim.TooOld, Count: 2}}},
	} {
		e.now = now
		timeline := e.record.Timeline(now)
		if got := e.summary(&timeline); !strings.Contains(got, want) {
			t.Errorf("summary %q does not contain %q", got, want)
		}
	}
}
