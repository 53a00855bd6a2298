package warifu

import (
	"cmp"
	"context"
	"errors"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/resend"
)

// A claim that got no answer may have been granted. The client cannot release that grant, because
// it has no fencing token. So it abandons the attempt: it reports that the attempt never started,
// and the server releases it by its ID. The claim may arrive after that report, so the client
// repeats the report until the event is completed.

const (
	abandonBatch = 256
	// abandonSettleTime is how long Close waits for an unbatched claim that the server may be
	// deciding. Close has already waited for the responses to batched ones.
	abandonSettleTime = 500 * time.Millisecond
	// abandonCloseMin is the time that Close allows if earlier steps have used up its timeout.
	abandonCloseMin = time.Second

	messageNotAbandoned = "warifu: abandoned attempts were not recorded; their events may go in doubt; check 'warifu claims list'"
)

// round sends the attempts that are due. They share the queue's timer, so that they share requests.
func (r *abandoner) round(ctx context.Context, round resend.Round) resend.Result {
	if round.Draining {
		return r.closingRound(ctx, round)
	}
	now := time.Now()
	if n := r.expire(now); n > 0 {
		r.client.log.Warn(messageNotAbandoned, "count", n)
	}
	due := r.filter(func(a *abandonedAttempt) bool { return !a.dueAt.After(now) })
	if err := r.sendAll(ctx, due, round.Previous != nil); err != nil {
		return resend.Result{Err: err, ResetBackoff: true, Pause: resendPause(err)}
	}
	return resend.Result{Pause: resend.Pause{Min: abandonDelayMin, Max: abandonTickMax, UntilAdd: true}}
}

// closingRound sends every attempt once, and then those that lack an answer or may still be decided.
func (r *abandoner) closingRound(ctx context.Context, round resend.Round) resend.Result {
	if round.First {
		r.unsettled = r.queue.All()
	}
	sentAt := time.Now()
	result := resend.Result{Pause: resend.Fixed(abandonDelayMin)}
	if err := r.sendAll(ctx, r.unsettled, false); err != nil {
		result = resend.Result{Err: err, Pause: resendPause(err)}
	}
	r.unsettled = r.filter(func(a *abandonedAttempt) bool { return a.answeredAt.IsZero() || sentAt.Before(a.settleAt) })
	result.EndDrain = len(r.unsettled) == 0
	return result
}

// close sends the attempts for the last time, and logs a failure.
func (r *abandoner) close(timeout time.Duration) {
	err := r.queue.Drain(timeout)
	if left := r.filter(func(a *abandonedAttempt) bool { return a.answeredAt.IsZero() }); len(left) > 0 {
		r.client.log.Warn(messageNotAbandoned, "count", len(left), "error", err)
	}
}

// sendAll sends attempts in batches, and stops at a batch that failed for a reason that will pass.
// With probe, the first batch is one attempt, which keeps the load low during an outage.
func (r *abandoner) sendAll(ctx context.Context, attempts []*abandonedAttempt, probe bool) *Error {
	for n := abandonBatch; len(attempts) > 0; n = abandonBatch {
		if probe {
			n, probe = 1, false
		}
		n = min(n, len(attempts))
		if err := r.send(ctx, attempts[:n]); temporary(err) {
			return err
		}
		attempts = attempts[n:]
	}
	return nil
}

// temporary reports whether err will pass. Any other error counts as an answer, so the attempt is
// resent at the usual intervals and holds up no other.
func temporary(err *Error) bool {
	return err != nil && err.indeterminate() && !errors.Is(err.kind, ErrReply)
}

// send makes one request and records its answers. It returns the first error. It bypasses the
// circuit breaker, because an answer to a report does not show that the store accepts writes.
func (r *abandoner) send(ctx context.Context, attempts []*abandonedAttempt) (first *Error) {
	items := make([]*warifuv1.ReconcileItem, len(attempts))
	for i, a := range attempts {
		items[i] = &warifuv1.ReconcileItem{Consumer: a.consumer, EventId: a.eventID, AttemptId: a.id, Evidence: warifuv1.Evidence_EVIDENCE_NOT_STARTED}
	}
	results, requestErr := r.client.requests.reconcile(ctx, items)
	for i, a := range attempts {
		var answer *warifuv1.ReconcileAnswer
		err := requestErr
		if err == nil {
			answer, err = readAbandon(a, results[i])
		}
		first = cmp.Or(first, err)
		switch released := answer.GetSettlement() == warifuv1.Settlement_SETTLEMENT_RELEASED; {
		case temporary(err):
		case answer.GetState() == warifuv1.State_STATE_COMPLETED:
			r.queue.Remove(a.key(), a)
		default:
			r.reschedule(a, released, time.Now())
		}
	}
	return first
}

func readAbandon(a *abandonedAttempt, result *warifuv1.ReconcileResult) (*warifuv1.ReconcileAnswer, *Error) {
	if item := result.GetError(); item != nil {
		return nil, fromItemError(opReconcile, item)
	}
	answer := result.GetReconcile()
	if answer.GetConsumer() != a.consumer || answer.GetEventId() != a.eventID {
		return nil, invalidResponse(opReconcile, "the response is for a different event")
	}
	return answer, nil
}

// abandonClaim gives up the attempt of a claim that may have been granted. inFlight marks an unbatched
// claim that failed. A batched claim's late response goes to abandonOrphan instead.
func (c *Client) abandonClaim(e *Event, attemptID string, inFlight bool) {
	a := &abandonedAttempt{consumer: e.Consumer, eventID: e.ID, id: attemptID}
	if inFlight {
		a.settleAt = time.Now().Add(abandonSettleTime)
	}
	c.abandoned.abandon(a)
}

// abandonReleased follows a release. The server recognizes only an event's latest attempt, so it
// could grant a delayed try of this one after another attempt.
func (c *Client) abandonReleased(g *Grant) {
	if g.unanswered {
		c.abandoned.abandon(&abandonedAttempt{consumer: g.Consumer, eventID: g.EventID, id: g.AttemptID})
	}
}

// abandonOrphan gives up a grant that arrived after its caller stopped waiting. A caller that chose
// the attempt ID can still use the grant.
func (c *Client) abandonOrphan(call *claimCall) {
	if call.Err != nil || !call.Item.generatedID {
		return
	}
	result, err := readClaim(&call.Item.request, call.Reply.GetClaim(), call.SentAt)
	if g := &result.Grant; err == nil && result.Decision == Granted && !g.Recorded {
		c.abandoned.abandon(&abandonedAttempt{consumer: g.Consumer, eventID: g.EventID, id: g.AttemptID})
	}
}
