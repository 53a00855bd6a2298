package sqlstore_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// A fencing token is the grant time plus an offset from the registry. Every statement that grants
// must add it, and the record that the driver returns without a read must equal the stored one.
func TestFenceOffsetAppliesToEveryGrant(t *testing.T) {
	t.Parallel()
	const offset = claim.Fence(10 * 365 * 24 * time.Hour / time.Microsecond)
	ctx, url, clock := t.Context(), cleanSchema(t), storagetest.NewClock(time.Now())
	if err := openStore(t, url, clock, time.Hour, nil).Registry().PutNote(ctx, "store/fence-offset", fmt.Append(nil, int64(offset)), time.Hour); err != nil {
		t.Fatal(err)
	}
	s := openStore(t, url, clock, time.Hour, nil)
	request := func(consumer, event string, attempt byte) claim.Request {
		return claim.Request{
			Key: claim.Key{Tenant: 1, Consumer: consumer, EventID: event}, Attempt: claim.AttemptID{attempt},
			Lease: time.Minute, Policy: claim.DefaultPolicy(), InsertBefore: claim.Never,
		}
	}
	check := func(name string, got claim.Record) {
		t.Helper()
		stored, err := s.Get(ctx, []claim.Key{got.Key})
		if err != nil {
			t.Fatal(err)
		}
		now := claim.FromTime(clock.Now())
		for _, r := range []claim.Record{got, stored[0].Record} {
			if r.Fence != claim.Fence(now)+offset || r.GrantedAt != now {
				t.Errorf("%s: fence %d granted at %d, want %d at %d", name, r.Fence, r.GrantedAt, claim.Fence(now)+offset, now)
			}
		}
	}
	// Each batch selects another insert statement.
	batches := map[string][]claim.Request{
		"one": {request("a", "one", 1)}, "mixed": {request("a", "mixed", 1), request("b", "mixed", 1)},
	}
	for i := range 16 {
		batches["fresh"] = append(batches["fresh"], request("a", fmt.Sprint(i), 1))
	}
	var last claim.Record
	for name, batch := range batches {
		found, err := s.InsertOrGet(ctx, batch)
		if err != nil {
			t.Fatal(err)
		}
		last = found[0].Record
		check(name, last)
	}
	// The last event is granted again after its lease has expired, and then after its record has.
	for i, step := range []struct {
		kind  claim.SwapKind
		after time.Duration
	}{{claim.TakeOver, time.Hour}, {claim.BeginAnew, 100 * time.Hour}} {
		clock.Advance(step.after)
		next := request(last.Key.Consumer, last.Key.EventID, byte(2+i))
		found, err := s.Replace(ctx, []claim.Swap{{
			Kind: step.kind, Key: last.Key, Fence: last.Fence, Version: last.Version, From: last.State, Request: &next,
		}})
		if err != nil {
			t.Fatal(err)
		}
		last = found[0].Record
		check(fmt.Sprint("swap ", step.kind), last)
	}
}
