package sqlstore_test

import (
	"context"
	"testing"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/storagetest"
)

// A call takes one round trip. It needs a second to read an out-of-line result, to replace a record
// that it has just read, or to read a record after a write that missed. After only new claims, the
// store inserts optimistically, and such an insert misses if the key exists.
func TestEachOperationTakesItsExpectedRoundTrips(t *testing.T) {
	t.Parallel()
	l := newFaultFixture(t, sqlstore.Postgres)
	claims := func(change ...func(*claim.Request)) storeCall { return claimOnce(2, change...) }
	finished := func(c *claim.Completion) setupStep { return inSequence(claimStep(), transitionStep(claim.Complete, c)) }
	lapsed := advanceClock(matrixLease)
	store := l.proxied
	optimistic := func(context.Context, *testing.T, storage.Store, *storagetest.Clock) { store.SetOptimistic(true) }
	for _, c := range []struct {
		name    string
		prepare setupStep
		call    storeCall
		trips   int
	}{
		{"new", inSequence(), claims(), 1},
		{"new, completed in the same call", inSequence(), claims(withResult(smallResult())), 1},
		{"new, completed in the same call with a large result", inSequence(), claims(withResult(largeResult())), 1},
		{"live in progress", claimStep(), claims(), 1},
		{"resend of a live grant", claimStep(), claimOnce(1), 1},
		{"duplicate", finished(smallResult()), claims(), 1},
		{"duplicate after only new claims", inSequence(finished(smallResult()), optimistic), claims(), 2},
		{"new after only new claims", optimistic, claims(), 1},
		{"duplicate with a large result", finished(largeResult()), claims(), 2},
		{"same event with another digest", claimStep(), claims(func(r *claim.Request) { r.Digests[0].Value = []byte("x") }), 1},
		{"expired lease that forbids a takeover", inSequence(claimStep(withHoldPolicy), lapsed), claims(), 1},
		{"takeover", inSequence(claimStep(), lapsed), claims(), 2},
		{"released", inSequence(claimStep(), transitionStep(claim.Release, nil)), claims(), 2},
		{"expired, unswept", inSequence(claimStep(), advanceClock(10*matrixWindow)), claims(), 2},
		{"complete", claimStep(), transitionCall(claim.Complete, smallResult()), 1},
		{"complete with a large result", claimStep(), transitionCall(claim.Complete, largeResult()), 1},
		{"extend", claimStep(), transitionCall(claim.Extend, nil), 1},
		{"release", claimStep(), transitionCall(claim.Release, nil), 1},
		{"abandon", claimStep(), transitionCall(claim.Abandon, nil), 1},
		{"complete what is complete", finished(smallResult()), transitionCall(claim.Complete, smallResult()), 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx := t.Context()
			if err := deleteAllRows(ctx, l.url); err != nil {
				t.Fatal(err)
			}
			l.start = l.start.Add(caseDuration)
			l.clock.Set(l.start)
			store.SetOptimistic(false)
			c.prepare(ctx, t, l.direct, l.clock)
			seen := readMatrixRecords(t, l.direct)[0]
			l.proxy.Reset()
			if _, err := c.call(ctx, l.proxied, seen); err != nil {
				t.Fatal(err)
			}
			if got := l.proxy.Trips(); got != c.trips {
				t.Errorf("%d trips, want %d", got, c.trips)
			}
		})
	}
	t.Run("a batch", func(t *testing.T) { wantOneTripPerBatch(t, l) })
}

// claimOnce runs a complete claim of the first key: the read, the decision and any write.
func claimOnce(attempt byte, change ...func(*claim.Request)) storeCall {
	return func(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
		_, err := storagetest.Claim(ctx, s, []claim.Request{matrixRequest(matrixKeys[0], attempt, change...)})
		return nil, err
	}
}

func wantOneTripPerBatch(t *testing.T, l *faultFixture) {
	t.Helper()
	const n = 200
	ctx := t.Context()
	var reqs []claim.Request
	for i := range n {
		r := matrixRequest(matrixKeys[0], 1)
		r.Key.EventID = string(rune('a'+i%26)) + string(rune('a'+i/26))
		reqs = append(reqs, r)
	}
	l.proxy.Reset()
	found, err := l.proxied.InsertOrGet(ctx, reqs)
	if err != nil || l.proxy.Trips() != 1 {
		t.Fatalf("%d trips for a batch of claims, error %v; want 1", l.proxy.Trips(), err)
	}
	var ts []claim.Transition
	for i := range found {
		ts = append(ts, claim.Transition{
			Kind: claim.Complete, Key: reqs[i].Key, Attempt: reqs[i].Attempt, Fence: found[i].Record.Fence, Completion: smallResult(),
		})
	}
	l.proxy.Reset()
	done, err := l.proxied.Transition(ctx, ts)
	if err != nil || l.proxy.Trips() != 1 {
		t.Fatalf("%d trips for a batch of completions, error %v; want 1", l.proxy.Trips(), err)
	}
	for i := range done {
		if !done[i].Applied {
			t.Fatalf("item %d was not applied", i)
		}
	}
}
