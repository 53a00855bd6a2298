package doubt

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// logLinesMax bounds how many claims of one batch have a line each.
const logLinesMax = 20

// put puts records in doubt, and has told everybody who is to know. A record that
// moved on meanwhile is left alone. After an error the same records are put again:
// those that are in doubt by then are found in the outbox.
func (w *watch) put(ctx context.Context, due []claim.Record) error {
	if w.outbox.unsure {
		if err := w.recover(ctx); err != nil {
			return err
		}
	}
	for len(due) > 0 {
		batch, s, err := w.announce(ctx, due)
		if err != nil {
			return err
		}
		due = due[len(batch):]
		written, err := w.write(ctx, batch)
		if err != nil {
			return err // what it announced is unsure, and is looked at again
		}
		w.outbox.unsure = false
		w.tell(s, written)
	}
	return nil
}

// announce writes down what the webhook is to be told, before it happens, and
// raises findings. It may reorder due. It returns the prefix of due to write next and
// its slot of the outbox, which is nil if no webhook message is sent for it.
func (w *watch) announce(ctx context.Context, due []claim.Record) (batch []claim.Record, s *slot, err error) {
	batch = due
	if w.cfg.Courier != nil {
		if admitted, denied := w.outbox.admit(due); len(denied) > 0 {
			copy(due, slices.Concat(denied, admitted))
			batch = denied
			w.untold(ctx, int64(len(denied)), errOutboxFull)
		} else {
			s = w.outbox.free()
			var params []byte
			if params, batch = encodeSlot(w.shard, due); len(batch) == 0 {
				return nil, nil, errors.New("write to the webhook outbox: the event is too large")
			}
			w.outbox.unsure = true
			if err := w.fill(ctx, s, params); err != nil {
				return nil, nil, err
			}
		}
	}
	at := w.cfg.Clock()
	for c, n := range sum(batch) {
		if err := w.ledger.add(ctx, c, n, at); err != nil { // it is tried again with the next flush
			w.failed(ctx, "raise a finding", err)
		}
	}
	return batch, s, nil
}

// sum counts records for their findings.
func sum(records []claim.Record) map[cause]details {
	sums := map[cause]details{}
	for i := range records {
		r := &records[i]
		c := cause{kindInDoubt, r.Key.Tenant, r.Key.Consumer}
		sums[c] = sums[c].plus(details{Count: 1, Oldest: r.LeaseUntil, Newest: r.LeaseUntil})
	}
	return sums
}

// write puts records in doubt and returns those that are, by this call or by
// another monitor's.
func (w *watch) write(ctx context.Context, batch []claim.Record) (written []claim.Record, err error) {
	swaps := make([]claim.Swap, len(batch))
	for i := range batch {
		swaps[i] = claim.NewSwap(claim.PutInDoubt, &batch[i], nil)
	}
	found, err := w.cfg.Store.Replace(ctx, swaps)
	if err != nil {
		return nil, fmt.Errorf("mark claims as in doubt: %w", err)
	}
	var put []claim.Record
	var faults []error
	for i := range found {
		f := &found[i]
		switch {
		case f.Err != nil:
			faults = append(faults, f.Err)
		case f.Applied:
			put, written = append(put, f.Record), append(written, f.Record)
		case same(f, batch[i].Fence):
			written = append(written, f.Record)
		}
	}
	w.noted(ctx, put)
	if len(faults) > 0 {
		return nil, fmt.Errorf("mark %d of %d claims as in doubt: %w", len(faults), len(batch), faults[0])
	}
	return written, nil
}

// same reports whether what was found is in doubt since the grant of that fence.
func same(f *storage.Found, fence claim.Fence) bool {
	return f.Err == nil && f.Record.State == claim.InDoubt && f.Record.Fence == fence
}

// noted counts and logs what this call has put in doubt.
func (w *watch) noted(ctx context.Context, put []claim.Record) {
	w.count(func(c *Counters) { c.Put += int64(len(put)) })
	tenants := map[claim.TenantID]int64{}
	for i := range put {
		r := &put[i]
		tenants[r.Key.Tenant]++
		if i < logLinesMax {
			w.cfg.Logger.WarnContext(ctx, "claim is in doubt: its lease expired and its outcome is unknown", "tenant", int64(r.Key.Tenant),
				"consumer", r.Key.Consumer, "event", w.cfg.Hash(r.Key.EventID), "attempt", r.Attempt, "why", string(why(r)))
		}
	}
	if more := len(put) - logLinesMax; more > 0 {
		w.cfg.Logger.WarnContext(ctx, "more claims are in doubt", "claims", more)
	}
	for tenant, n := range tenants {
		w.cfg.OnPut(tenant, n)
	}
}
