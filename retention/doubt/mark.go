package doubt

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A shardMonitor marks the claims of one store shard as in doubt. If a webhook is configured, it
// first saves each batch of records in a slot (one registry row) of its webhook outbox, so that a
// crash after the marking does not lose the notifications.

// logLinesMax limits the claims per batch that are logged individually.
const logLinesMax = 20

// markAndNotify marks records as in doubt and queues webhook messages. It skips
// records that have changed since they were read. It is safe to retry: the outbox lists the records
// that a failed call may have marked, so their messages are still sent.
func (sm *shardMonitor) markAndNotify(ctx context.Context, due []claim.Record) error {
	if sm.outbox.needsRecovery {
		if err := sm.recoverOutbox(ctx); err != nil {
			return err
		}
	}
	for len(due) > 0 {
		batch, s, err := sm.prepareBatch(ctx, due)
		if err != nil {
			return err
		}
		due = due[len(batch):]
		written, err := sm.markInDoubt(ctx, batch)
		if err != nil {
			return err // needsRecovery stays set for the next call
		}
		sm.outbox.needsRecovery = false
		sm.dispatch(s, written)
	}
	return nil
}

// prepareBatch selects the next batch of records and saves it in the outbox.
// It may reorder the given slice, so that the batch is a prefix of it. s is the batch's outbox
// slot, or nil if no webhook messages will be sent.
func (sm *shardMonitor) prepareBatch(ctx context.Context, due []claim.Record) (batch []claim.Record, s *slot, err error) {
	batch = due
	if sm.cfg.Courier != nil {
		if admitted, denied := sm.outbox.admit(due); len(denied) > 0 {
			copy(due, slices.Concat(denied, admitted))
			batch = denied
			sm.recordUndelivered(ctx, int64(len(denied)), errOutboxFull)
		} else {
			s = sm.outbox.freeSlot()
			var params []byte
			if params, batch = encodeSlot(sm.shard, due); len(batch) == 0 {
				return nil, nil, errors.New("write to the webhook outbox: the event is too large")
			}
			sm.outbox.needsRecovery = true
			if err := sm.fillSlot(ctx, s, params); err != nil {
				return nil, nil, err
			}
		}
	}
	return batch, s, nil
}

// markInDoubt updates the store. It returns the records that are now in doubt, including any that
// another monitor marked first.
func (sm *shardMonitor) markInDoubt(ctx context.Context, batch []claim.Record) (written []claim.Record, err error) {
	swaps := make([]claim.Swap, len(batch))
	for i := range batch {
		swaps[i] = claim.NewSwap(claim.PutInDoubt, &batch[i], nil)
	}
	found, err := sm.cfg.Store.Replace(ctx, swaps)
	if err != nil {
		return nil, fmt.Errorf("mark claims as in doubt: %w", err)
	}
	var marked []claim.Record
	var errs []error
	for i := range found {
		f := &found[i]
		switch {
		case f.Err != nil:
			errs = append(errs, f.Err)
		case f.Applied:
			marked, written = append(marked, f.Record), append(written, f.Record)
		case inDoubtWithFence(f, batch[i].Fence):
			written = append(written, f.Record)
		}
	}
	sm.observeMarked(ctx, marked)
	if len(errs) > 0 {
		return nil, fmt.Errorf("mark %d of %d claims as in doubt: %w", len(errs), len(batch), errs[0])
	}
	return written, nil
}

func inDoubtWithFence(f *storage.Found, fence claim.Fence) bool {
	return f.Err == nil && f.Record.State == claim.InDoubt && f.Record.Fence == fence
}

func (sm *shardMonitor) observeMarked(ctx context.Context, marked []claim.Record) {
	sm.count(func(c *Counters) { c.Put += int64(len(marked)) })
	tenants := map[claim.TenantID]int64{}
	for i := range marked {
		r := &marked[i]
		tenants[r.Key.Tenant]++
		if i < logLinesMax {
			sm.cfg.Logger.WarnContext(ctx, "claim is in doubt: its outcome is unknown", "tenant", int64(r.Key.Tenant),
				"consumer", r.Key.Consumer, "event", sm.cfg.Hash(r.Key.EventID), "attempt", r.Attempt, "why", string(Reason(r)))
		}
	}
	if more := len(marked) - logLinesMax; more > 0 {
		sm.cfg.Logger.WarnContext(ctx, "more claims are in doubt", "claims", more)
	}
	for tenant, n := range tenants {
		sm.cfg.OnPut(tenant, n)
		if sm.cfg.Tracker != nil {
			sm.cfg.Tracker.notice(tenant)
		}
	}
}

func shouldMark(r *claim.Record, now claim.Time) bool {
	return r.Overdue(now) && (r.Held() || now >= r.LeaseUntil.Add(CapGrace))
}
