package apply_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/apply"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

const window, retention = 24 * time.Hour, 48 * time.Hour

func request(tenant claim.TenantID, consumer, event string) claim.Request {
	return claim.Request{
		Key: claim.Key{Tenant: tenant, Consumer: consumer, EventID: event}, Attempt: claim.AttemptID{1}, InsertBefore: claim.Never,
		Lease: time.Minute, Policy: claim.Policy{Window: window, Retention: retention, HoldMax: time.Hour},
	}
}

// stillInEffect is the check that Apply calls before it writes. It reports that the target policy is still in effect.
func stillInEffect(context.Context) error { return nil }

func insert(t *testing.T, s storage.Store, reqs ...claim.Request) {
	t.Helper()
	if _, err := s.InsertOrGet(t.Context(), reqs); err != nil {
		t.Fatal(err)
	}
}

// A retention change affects stored records only when Apply rewrites them, in steps. The preview
// must count exactly what Apply then changes, and a second Apply must change nothing.
func TestApplyChangesRetentionOfOnlyTheTargetConsumer(t *testing.T) {
	t.Parallel()
	const n = 1203 // needs several steps
	clock := storagetest.NewClock(storagetest.Start)
	s := storagetest.NewModel(clock.Now, time.Hour)
	for i := range n {
		insert(t, s, request(7, "orders", fmt.Sprint(i)))
	}
	insert(t, s, request(7, "orders2", "a"), request(8, "orders", "a"))
	clock.Advance(time.Hour)
	target := apply.Target{Tenant: 7, Consumer: "orders", Window: 2 * time.Hour, Retention: 10 * time.Hour}
	previewed := runAllSteps(t, func(c []byte) (apply.Step, error) { return target.Preview(t.Context(), s, c) })
	// Every expiry moves 38 h earlier (from 48 h to 10 h), which is bucket 2 of Shifts: 1 to 7 days.
	if want := (apply.Effect{Looked: n, Shorter: n, Shifts: [5]apply.Shift{{}, {}, {Shorter: n}}}); previewed.Effect != want || previewed.Changed != 0 {
		t.Fatalf("preview = %+v, want effect %+v and no change", previewed, want)
	}
	applied := runAllSteps(t, func(c []byte) (apply.Step, error) { return target.Apply(t.Context(), s, c, stillInEffect) })
	if applied.Effect != previewed.Effect || applied.Changed != n {
		t.Fatalf("apply = %+v, want the previewed effect and every record changed", applied)
	}
	if again := runAllSteps(t, func(c []byte) (apply.Step, error) { return target.Apply(t.Context(), s, c, stillInEffect) }); again.Changed != 0 || again.Effect.Unchanged != n {
		t.Fatalf("second apply = %+v, want every record unchanged", again)
	}
	for key, want := range map[claim.Key]time.Duration{
		request(7, "orders", "5").Key: 10 * time.Hour, request(7, "orders2", "a").Key: retention, request(8, "orders", "a").Key: retention,
	} {
		found, err := s.Get(t.Context(), []claim.Key{key})
		if got := found[0].Record.ExpiresAt.Sub(found[0].Record.ClaimedAt); err != nil || got != want {
			t.Errorf("%+v is kept for %v, want %v", key, got, want)
		}
	}
}

// runAllSteps runs step until it returns no cursor, and sums the results.
func runAllSteps(t *testing.T, step func(cursor []byte) (apply.Step, error)) (sum apply.Step) {
	t.Helper()
	for n, cursor := 0, []byte(nil); ; n++ {
		s, err := step(cursor)
		if err != nil || n > 100 {
			t.Fatalf("step %d: error %v, want none and an end within 100 steps", n, err)
		}
		sum.Effect, sum.Changed = sum.Effect.Plus(&s.Effect), sum.Changed+s.Changed
		if cursor = s.Cursor; cursor == nil {
			return sum
		}
	}
}

// Effect.Shifts is a histogram of how far expiries move. Its buckets end at 1 hour, 1 day, 7 days
// and 30 days, and bucket 4 holds the rest. Under the HOLD policy, an event whose lease expires is
// in doubt, and its record never expires.
func TestPreviewClassifiesHowEachExpiryWouldMove(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		after             time.Duration // since the claim
		edit              func(*claim.Request)
		window, retention time.Duration // the new policy
		want              apply.Effect
	}{
		"same policy":                           {0, nil, window, retention, apply.Effect{Unchanged: 1}},
		"expired":                               {retention, nil, window, 9 * retention, apply.Effect{Unchanged: 1}},
		"longer by an hour":                     {0, nil, window, retention + time.Hour, apply.Effect{Longer: 1, Shifts: [5]apply.Shift{{Longer: 1}}}},
		"longer by more":                        {0, nil, window, retention + time.Hour + 1000, apply.Effect{Longer: 1, Shifts: [5]apply.Shift{{}, {Longer: 1}}}},
		"far longer":                            {0, nil, window, 100 * 24 * time.Hour, apply.Effect{Longer: 1, Shifts: [5]apply.Shift{4: {Longer: 1}}}},
		"only the window changes":               {0, nil, time.Hour, retention, apply.Effect{SameExpiry: 1}},
		"kept for at least one window from now": {47 * time.Hour, nil, 2 * time.Hour, 2 * time.Hour, apply.Effect{Longer: 1, Shifts: [5]apply.Shift{{Longer: 1}}}},
		"in doubt":                              {time.Hour, func(r *claim.Request) { r.Policy.Hold = true }, time.Hour, time.Hour, apply.Effect{SameExpiry: 1}},
		"live lease under HOLD":                 {0, func(r *claim.Request) { r.Policy.Hold = true }, time.Hour, 47 * time.Hour, apply.Effect{Shorter: 1, Shifts: [5]apply.Shift{{Shorter: 1}}}},
		"completed long ago":                    {time.Hour, func(r *claim.Request) { r.Record = &claim.Completion{Outcome: claim.Succeeded} }, time.Hour, 40 * time.Hour, apply.Effect{Shorter: 1, Shifts: [5]apply.Shift{{}, {Shorter: 1}}}},
		"shortened to a week":                   {0, func(r *claim.Request) { r.Policy.Retention = 40 * 24 * time.Hour }, window, 7 * 24 * time.Hour, apply.Effect{Shorter: 1, Shifts: [5]apply.Shift{4: {Shorter: 1}}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clock := storagetest.NewClock(storagetest.Start)
			s := storagetest.NewModel(clock.Now, time.Hour)
			req := request(7, "orders", "a")
			if row.edit != nil {
				row.edit(&req)
			}
			insert(t, s, req)
			clock.Advance(row.after)
			target := apply.Target{Tenant: 7, Consumer: "orders", Window: row.window, Retention: row.retention}
			row.want.Looked = 1
			if got, err := target.Preview(t.Context(), s, nil); err != nil || got.Effect != row.want {
				t.Errorf("effect = %+v, want %+v; error %v", got.Effect, row.want, err)
			}
		})
	}
}

// conflictingStore extends each record's lease just before Replace, so that the swap finds a changed record.
type conflictingStore struct {
	*storagetest.Model
	conflictsLeft int // conflicts left to cause; negative means unlimited
	fail          error
}

func (m *conflictingStore) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	if m.fail != nil {
		return nil, m.fail
	}
	if m.conflictsLeft != 0 {
		m.conflictsLeft--
		for i := range swaps {
			found, err := m.Get(ctx, []claim.Key{swaps[i].Key})
			if err != nil {
				return nil, err
			}
			rec := &found[0].Record
			if _, err := m.Transition(ctx, []claim.Transition{{Kind: claim.Extend, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Lease: time.Hour}}); err != nil {
				return nil, err
			}
		}
	}
	return m.Model.Replace(ctx, swaps)
}

func TestApplyRetriesConflictingWritesABoundedNumberOfTimes(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		conflicts int
		fail      error
		changed   int64
		err       error
	}{
		{changed: 1},
		{conflicts: 1, changed: 1},
		{conflicts: 4, changed: 1},
		{conflicts: -1, err: apply.ErrMoving},
		{fail: storage.ErrUnavailable, err: storage.ErrUnavailable},
	} {
		clock := storagetest.NewClock(storagetest.Start)
		s := &conflictingStore{Model: storagetest.NewModel(clock.Now, time.Hour), conflictsLeft: row.conflicts, fail: row.fail}
		insert(t, s, request(7, "orders", "a"))
		target := apply.Target{Tenant: 7, Consumer: "orders", Window: time.Hour, Retention: 3 * time.Hour}
		done, err := target.Apply(t.Context(), s, nil, stillInEffect)
		if !errors.Is(err, row.err) || done.Changed != row.changed {
			t.Errorf("%d conflicts: changed %d, error %v; want %d, %v", row.conflicts, done.Changed, err, row.changed, row.err)
		}
	}
}

// Before each write, Apply checks that the retention was not raised again. It may still shorten a
// record that it read before the raise, because the TOO_OLD rule covers such old events. It must not
// shorten a record that was claimed since, even one that replaced a record that it had already read.
func TestApplyStopsWritingOnceThePolicyIsRaised(t *testing.T) {
	t.Parallel()
	raised := errors.New("raised")
	for name, passingChecks := range map[string]int{"before the first write": 0, "before it is written again": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clock := storagetest.NewClock(storagetest.Start)
			s := &reclaimingStore{Model: storagetest.NewModel(clock.Now, time.Hour), clock: clock}
			insert(t, s, request(7, "orders", "a"))
			clock.Advance(retention - 1)
			target := apply.Target{Tenant: 7, Consumer: "orders", Window: time.Hour, Retention: 3 * time.Hour}
			checks := 0
			done, err := target.Apply(t.Context(), s, nil, func(context.Context) error {
				if checks++; checks > passingChecks {
					return raised
				}
				return nil
			})
			if !errors.Is(err, raised) || done.Changed != 0 || s.replaces != passingChecks {
				t.Errorf("Apply = %+v, %v after %d writes; want no change, %v, %d writes", done, err, s.replaces, raised, passingChecks)
			}
			found, err := s.Get(t.Context(), []claim.Key{request(7, "orders", "a").Key})
			if err != nil || found[0].Record.Policy.Retention != retention {
				t.Errorf("Get = %+v, %v; want the original retention", found, err)
			}
		})
	}
}

// reclaimingStore lets each record expire and be claimed again just before Replace.
type reclaimingStore struct {
	*storagetest.Model
	clock    *storagetest.Clock
	replaces int
}

func (m *reclaimingStore) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	m.replaces++
	m.clock.Advance(time.Hour)
	for i := range swaps {
		found, err := m.Get(ctx, []claim.Key{swaps[i].Key})
		if err != nil {
			return nil, err
		}
		req := request(7, "orders", swaps[i].Key.EventID)
		req.Attempt = claim.AttemptID{2}
		if again, err := m.Model.Replace(ctx, []claim.Swap{claim.NewSwap(claim.BeginAnew, &found[0].Record, &req)}); err != nil || !again[0].Applied {
			return nil, fmt.Errorf("the expired event was not claimed again: %+v, %w", again, err)
		}
	}
	return m.Model.Replace(ctx, swaps)
}
