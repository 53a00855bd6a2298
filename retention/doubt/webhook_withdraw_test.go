package doubt_test

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// The monitor queues a webhook message for each of five expired leases. Before delivery, one event's
// tenant is purged, and an operator forgets two events, of which one is claimed again (BeginAnew).
// These three messages would reveal erased event IDs. An operator's retry erases nothing.
func TestQueuedMessagesOfErasedEventsAreNotPosted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, ctx, purged := newFixture(t), t.Context(), request("purged", holdPolicy)
		purged.Key.Tenant = 2
		w.claim(t, purged, request("kept", holdPolicy), request("retried", holdPolicy), request("erased", holdPolicy), request("rerun", holdPolicy))
		w.clock.Advance(lease)
		w.runMonitor(t, 1, w.withWebhook, func(c *doubt.Config) { c.EventIDs = true })
		swap := func(event string, kind claim.SwapKind) error {
			req := request(event, holdPolicy)
			found, err := w.store.Get(ctx, []claim.Key{req.Key})
			if err != nil {
				return err
			}
			return checkApplied(w.store.Replace(ctx, []claim.Swap{claim.NewSwap(kind, &found[0].Record, &req)}))
		}
		_, err := w.store.Purge(ctx, storage.TenantStep{Tenant: 2, Limit: 10})
		err = errors.Join(err, swap("retried", claim.ResolveRetry), swap("erased", claim.Forget), swap("rerun", claim.Forget), swap("rerun", claim.BeginAnew))
		if err != nil {
			t.Fatal(err)
		}

		var posted []string
		courier, err := webhook.NewCourier(webhook.CourierConfig{Pause: sleep, Send: func(_ context.Context, m webhook.Message) error {
			var e doubt.Event
			err := json.Unmarshal(m.Body, &e)
			posted = append(posted, e.Data.EventID)
			return err
		}})
		if err != nil {
			t.Fatal(err)
		}
		// A message whose withdrawal cannot be checked must fail without being posted.
		unchecked := webhook.Message{Withdrawn: func(context.Context) (bool, error) { return false, storage.ErrUnavailable }}
		var outcome webhook.Outcome
		courier.Offer(webhook.Batch{Messages: append(w.dispatcher.offered, unchecked), Done: func(o webhook.Outcome) { outcome = o }})
		ctx, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		_ = courier.Run(ctx)
		slices.Sort(posted)
		if n := courier.Counters(); !slices.Equal(posted, []string{"kept", "retried"}) || outcome.Failed != 1 || n.Waiting != 0 || n.Delivered != 2 {
			t.Errorf("posted %q, outcome %+v, counters %+v; want only kept and retried posted, and 1 failure", posted, outcome, n)
		}
	})
}

// Withdraw removes the queued messages of "c" to "f". Those of "a" and "b" must still be sent.
func TestWithdrawKeepsOtherMessages(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	for _, event := range []string{"a", "b", "c", "d", "e", "f"} { // more than the shards, so some share a row
		w.claim(t, request(event, holdPolicy))
	}
	w.clock.Advance(lease)
	w.dispatcher.full = true
	w.runMonitor(t, 1, w.withWebhook)
	if err := doubt.Withdraw(t.Context(), w.config("other").Registry, func(k claim.Key, _ claim.Fence) bool { return k.EventID > "b" }); err != nil {
		t.Fatal(err)
	}
	w.dispatcher.full = false
	if w.runMonitor(t, 2, w.withWebhook); len(w.dispatcher.offered) != 2 || w.pendingOutboxRows(t) > 2 {
		t.Errorf("%d messages are queued in %d rows, want 2", len(w.dispatcher.offered), w.pendingOutboxRows(t))
	}
}
