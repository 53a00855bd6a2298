package doubt_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// TestToldAtLeastOnce: whatever a server dies behind, the next one tells the webhook
// of what is in doubt, with the same ID, and of nothing else.
func TestToldAtLeastOnce(t *testing.T) {
	t.Parallel()
	dead := errors.New("the server is dead")
	for name, c := range map[string]struct {
		die  func(*world)
		told int // how often in all
	}{
		"before the claim is in doubt": {func(w *world) { w.store.beforeReplace = func() error { return dead } }, 1},
		"behind it":                    {func(w *world) { w.store.afterReplace = dead }, 1},
		"before it is delivered":       {func(*world) {}, 2},
		"behind that":                  {func(w *world) { w.courier.settle(nil) }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			req := request("e", hold)
			w.claim(t, req)
			w.clock.Advance(lease)
			c.die(w)
			w.watch(t, 1, w.withCourier)
			if n := w.full(t); n != 1 {
				t.Errorf("%d rows wait", n)
			}
			w.store.beforeReplace, w.store.afterReplace = nil, nil
			w.watch(t, 2, w.withCourier, func(c *doubt.Config) { c.Owner = "server-2" })
			w.want(t, req.Key, claim.InDoubt)
			if len(w.courier.seen) != c.told {
				t.Errorf("it was told %d times, not %d", len(w.courier.seen), c.told)
			}
			for _, m := range w.courier.seen {
				if m.ID != w.courier.seen[0].ID {
					t.Errorf("the IDs are %s and %s", m.ID, w.courier.seen[0].ID)
				}
			}
		})
	}
}

// TestUnknown: a monitor that does not know what became of a batch tells of it all
// the same.
func TestUnknown(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	req := request("e", hold)
	w.claim(t, req)
	w.clock.Advance(lease)
	w.store.afterReplace = storage.ErrUnknown
	w.watch(t, 4, w.withCourier, func(c *doubt.Config) {
		c.Clock = func() time.Time {
			if w.state(t, req.Key) == claim.InDoubt {
				w.store.afterReplace = nil
			}
			return w.clock.Now()
		}
	})
	w.want(t, req.Key, claim.InDoubt)
	if len(w.courier.seen) != 1 {
		t.Errorf("it was told %d times", len(w.courier.seen))
	}
}

// TestResolvedBefore: what was resolved before it could be told is not told.
func TestResolvedBefore(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	rec := w.claim(t, request("e", hold))[0]
	w.clock.Advance(lease)
	w.courier.full = true
	w.watch(t, 1, w.withCourier)
	found, err := w.store.Get(t.Context(), []claim.Key{rec.Key})
	if err != nil {
		t.Fatal(err)
	}
	if err := one(w.store.Store.Replace(t.Context(), []claim.Swap{claim.NewSwap(claim.ResolveRetry, &found[0].Record, nil)})); err != nil {
		t.Fatal(err)
	}
	w.courier.full = false
	w.watch(t, 2, w.withCourier)
	if len(w.courier.seen) != 0 || w.full(t) != 0 {
		t.Errorf("%d were told, %d rows wait", len(w.courier.seen), w.full(t))
	}
}

// TestTakenOver: what was announced is finished by whoever takes the shard, and not
// left to a round: the one who announced it may write it yet, and die.
func TestTakenOver(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	req := request("e", hold)
	w.claim(t, req)
	w.clock.Advance(lease)
	w.store.beforeReplace = func() error { return errors.New("the server is dead") }
	w.watch(t, 1, w.withCourier)
	w.store.beforeReplace, w.store.lapsed = nil, storage.ErrUnavailable
	w.watch(t, 1, w.withCourier)
	w.want(t, req.Key, claim.InDoubt)
	if len(w.courier.seen) != 1 {
		t.Errorf("it was told %d times", len(w.courier.seen))
	}
}

// TestSettledLate: who is done with what was in a row says nothing of what is in it
// now.
func TestSettledLate(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var old func(webhook.Outcome)
	w.claim(t, request("e", hold))
	w.clock.Advance(lease)
	looks := 0
	w.watch(t, 8, w.withCourier, func(c *doubt.Config) {
		pause := c.Pause
		c.Pause = func(ctx context.Context, d time.Duration) error {
			switch looks++; looks {
			case 1:
				old = w.courier.batches[0].Done
				w.courier.settle(nil)
			case 2:
				w.claim(t, request("e", hold), request("e2", hold), request("e3", hold), request("e4", hold))
				w.clock.Advance(lease)
			case 4:
				old(webhook.Outcome{Delivered: 1})
			}
			return pause(ctx, d)
		}
	})
	if waiting := len(w.courier.batches); waiting == 0 || w.full(t) != waiting {
		t.Errorf("%d batches wait, in %d rows", waiting, w.full(t))
	}
}

// TestDelivered: a slot whose messages were delivered is free, in the registry too.
func TestDelivered(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for i := range 3 {
		w.claim(t, request(fmt.Sprint("e", i), hold))
		w.clock.Advance(lease)
		w.watch(t, 3, w.withCourier, func(c *doubt.Config) {
			c.OnPut = func(claim.TenantID, int64) {}
			clock := c.Clock
			c.Clock = func() time.Time { w.courier.settle(nil); return clock() }
		})
		if n := w.full(t); n != 0 {
			t.Errorf("round %d: %d rows wait", i, n)
		}
	}
	page, err := w.registry.Jobs(t.Context(), registry.JobQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil || len(page.Jobs) > 3 {
		t.Errorf("%d rows, %v", len(page.Jobs), err)
	}
	for _, j := range page.Jobs {
		if len(j.Params) != 0 {
			t.Errorf("a row that is done still names claims: %s", j.Params)
		}
	}
	if len(w.courier.seen) != 3 || len(w.findings(t, "webhook_failed")) != 0 {
		t.Errorf("%d messages", len(w.courier.seen))
	}
}

// TestBound: where the outbox is full, claims are put in doubt all the same, and a
// finding says of how many the webhook was not told.
func TestBound(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const n = 2400 // and 3 shards with 16 rows for 32 KiB of claims each
	var reqs []claim.Request
	for i := range n {
		reqs = append(reqs, request(fmt.Sprint(i, "-", strings.Repeat("e", 500)), hold))
	}
	w.claim(t, reqs...)
	w.clock.Advance(lease)
	m := w.watch(t, 2, w.withCourier)
	c := m.Counters()
	if c.Put != n || c.Untold == 0 || int(c.Untold)+len(w.courier.seen) != n || len(w.courier.batches) > 48 {
		t.Errorf("%d told in %d batches, counters are %+v", len(w.courier.seen), len(w.courier.batches), c)
	}
	w.oneFinding(t, "webhook_failed", registry.FindingOpen, int(c.Untold))
}

// TestGivenUp: what could not be delivered is a finding.
func TestGivenUp(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.claim(t, request("e", hold))
	w.clock.Advance(lease)
	m := w.watch(t, 3, w.withCourier, func(c *doubt.Config) {
		clock := c.Clock
		c.Clock = func() time.Time { w.courier.settle(errors.New("the receiver answered 500")); return clock() }
	})
	if m.Counters().Untold != 1 || w.full(t) != 0 {
		t.Errorf("counters are %+v; %d rows wait", m.Counters(), w.full(t))
	}
	w.oneFinding(t, "webhook_failed", registry.FindingOpen, 1)
}
