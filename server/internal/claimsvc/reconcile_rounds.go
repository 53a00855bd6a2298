package claimsvc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// After an outage, clients report their unprotected runs. Reconciling a run updates the event's
// record to reflect it. This happens in rounds, each of which reads the records, decides what to
// write and writes it. A write that loses a race is tried again in the next round.

const (
	// reconcileTriesMax limits the writes for a run that keeps losing to concurrent writers.
	reconcileTriesMax = 8
	// reconcileTimeout bounds the writes of one round.
	reconcileTimeout = 5 * time.Second
)

// reconciler handles the runs (items) of one RPC. Runs of the same event go in successive rounds.
type reconciler struct {
	service *Service
	call    *interceptor.Call
	state   *callState
	runs    []wire.Run
	out     []*reconcileResult
	tries   []int
	pending []int // indexes into runs
}

func (rc *reconciler) run(ctx context.Context) {
	rc.tries = make([]int, len(rc.runs))
	for i := range rc.runs {
		rc.pending = append(rc.pending, i)
	}
	for len(rc.pending) > 0 {
		now, later := rc.splitByKey()
		rc.pending = append(rc.round(ctx, now), later...)
	}
}

// splitByKey separates the first pending item of each key from the rest.
func (rc *reconciler) splitByKey() (now, later []int) {
	seen := make(map[claim.Key]bool, len(rc.pending))
	for _, i := range rc.pending {
		if k := rc.runs[i].Claim.Key; seen[k] {
			later = append(later, i)
		} else {
			seen[k], now = true, append(now, i)
		}
	}
	return now, later
}

// roundWrites groups a round's writes by store method, with the item index of each write.
type roundWrites struct {
	inserts     []claim.Request
	swaps       []claim.Swap
	completions []claim.Transition

	inserted, swapped, completed []int
}

// round tries each item once, and returns the items that must be retried.
func (rc *reconciler) round(ctx context.Context, items []int) (pending []int) {
	keys := make([]claim.Key, len(items))
	for n, i := range items {
		keys[n] = rc.runs[i].Claim.Key
	}
	found, err := rc.service.arbiter.Lookup(ctx, keys)
	var next roundWrites
	for n, i := range items {
		r := rc.out[i]
		if r.err = err; err == nil {
			r.err = found[n].Err
		}
		if r.err != nil {
			apierr.NoteFailure(rc.call, r.err)
			r.err = apierr.ForRead(r.err)
			continue
		}
		r.record, r.now = found[n].Record, found[n].Now
		step := rc.runs[i].Reconcile(&r.record, r.now)
		switch {
		case !step.Writes():
			r.settlement = step.Settlement
		case rc.tries[i] == reconcileTriesMax:
			r.err = fmt.Errorf("%w: too many concurrent writes to the key", storage.ErrBusy)
		case step.Insert:
			next.inserts, next.inserted = append(next.inserts, rc.runs[i].Claim), append(next.inserted, i)
		case step.Complete != nil:
			next.completions, next.completed = append(next.completions, *step.Complete), append(next.completed, i)
		default:
			next.swaps, next.swapped = append(next.swaps, step.Swap), append(next.swapped, i)
		}
		rc.tries[i]++
	}
	return rc.write(ctx, &next)
}

// write sends a round's writes, and returns the items that lost a race.
func (rc *reconciler) write(ctx context.Context, next *roundWrites) (pending []int) {
	ctx, cancel := context.WithTimeout(ctx, reconcileTimeout)
	defer cancel()
	store := rc.service.cfg.Store
	if len(next.inserts) > 0 {
		found, err := store.InsertOrGet(ctx, next.inserts)
		pending = append(pending, rc.checkWrites(next.inserted, found, err)...)
	}
	if len(next.swaps) > 0 {
		found, err := store.Replace(ctx, next.swaps)
		pending = append(pending, rc.checkWrites(next.swapped, found, err)...)
	}
	if len(next.completions) > 0 {
		pending = append(pending, rc.complete(ctx, next)...)
	}
	return pending
}

// checkWrites returns the items whose insert or swap must be retried. A run is done if the record
// reflects it, even if a concurrent call wrote that record.
func (rc *reconciler) checkWrites(items []int, found []storage.Found, err error) (pending []int) {
	if err == nil && len(found) != len(items) {
		err = fmt.Errorf("the store returned %d of %d items", len(found), len(items))
	}
	for n, i := range items {
		r, run := rc.out[i], &rc.runs[i]
		if r.err = err; err == nil {
			r.err = found[n].Err
		}
		switch {
		case r.err != nil:
			r.err = classifyWriteError(r.err)
			apierr.NoteFailure(rc.call, r.err)
		case run.Applied(&found[n].Record):
			r.settlement = claim.RunRecorded
			if q := rc.service.cfg.Quotas; q != nil {
				stored := &found[n].Record
				q.NoteClaim(rc.state.Tenant.ID, &run.Claim, &claim.Answer{Decision: claim.Granted, Recorded: true, Takeover: stored.Takeover, ExpiresAt: stored.ExpiresAt})
			}
		default:
			pending = append(pending, i)
		}
	}
	return pending
}

// complete handles runs whose claim was granted although the client never got the response, by
// completing those grants. It writes through the arbiter, the server's layer above the store, which
// wakes the long polls that wait for those events.
func (rc *reconciler) complete(ctx context.Context, next *roundWrites) (pending []int) {
	replied := rc.service.arbiter.Transition(ctx, next.completions)
	for n, i := range next.completed {
		r := rc.out[i]
		switch reply := &replied[n]; {
		case reply.Err != nil:
			r.err = reply.Err
			apierr.NoteFailure(rc.call, r.err)
		case reply.Status == claim.OK:
			r.settlement = claim.RunCompleted
			if q := rc.service.cfg.Quotas; q != nil {
				q.NoteTransition(rc.state.Tenant.ID, &next.completions[n], &reply.Reply)
			}
		default:
			pending = append(pending, i)
		}
	}
	return pending
}

// classifyWriteError wraps context errors and unrecognized errors in storage.ErrUnknown, because
// the write may have been applied.
func classifyWriteError(err error) error {
	if apierr.IsKnown(err) && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w: %w", storage.ErrUnknown, err)
}
