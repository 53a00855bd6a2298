package warifu

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/backoff"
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

// abandoner sends abandoned attempts: in the background, before a redelivery is turned away, and on
// Close.
type abandoner struct {
	abandonedTable
	client *Client
	added  chan struct{}
	ctx    context.Context //nolint:containedctx // the background loop's context, canceled by stop
	cancel context.CancelFunc
	loop   sync.WaitGroup

	runningMu sync.Mutex
	running   bool
}

func newAbandoner(c *Client) *abandoner {
	r := &abandoner{client: c, added: make(chan struct{}, 1)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// abandon gives up an attempt. No handler may run under its ID afterwards.
func (r *abandoner) abandon(a *abandonedAttempt) {
	if len(a.consumer)+len(a.eventID) > abandonedKeyBytesMax {
		return
	}
	if a.addedAt = time.Now(); !r.add(a) {
		r.client.log.Warn("warifu: too many abandoned attempts; an event may go in doubt; check 'warifu claims list'", "consumer", a.consumer)
		return
	}
	r.runningMu.Lock()
	defer r.runningMu.Unlock()
	if !r.running && r.ctx.Err() == nil {
		r.running = true
		r.loop.Go(r.run)
	}
	select {
	case r.added <- struct{}{}:
	default:
	}
}

// run sends the attempts that are due until the table is empty. All attempts share its timer, so
// that they share requests.
func (r *abandoner) run() {
	var err *Error
	for round := 0; r.keepRunning(); round++ {
		now := time.Now()
		if n := r.expire(now); n > 0 {
			r.client.log.Warn(messageNotAbandoned, "count", n)
		}
		due := r.filter(func(a *abandonedAttempt) bool { return !a.dueAt.After(now) })
		if err = r.sendAll(r.ctx, due, err != nil); err != nil {
			round = 0
			_ = backoff.Sleep(r.ctx, resendDelay(err)) // keepRunning checks the context
			continue
		}
		timer := time.NewTimer(backoff.Exponential(abandonDelayMin, abandonTickMax, round))
		select {
		case <-r.added:
			round = -1
		case <-timer.C:
		case <-r.ctx.Done():
		}
		timer.Stop()
	}
}

func (r *abandoner) keepRunning() bool {
	r.runningMu.Lock()
	defer r.runningMu.Unlock()
	r.running = r.size.Load() > 0 && r.ctx.Err() == nil
	return r.running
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

// temporary reports whether err says nothing about the server's ability to abandon attempts. An
// older server rejects the item as invalid, or does not know the call.
func temporary(err *Error) bool {
	return err != nil && err.indeterminate() && !errors.Is(err.kind, ErrReply)
}

// send makes one request and records its answers. It returns the first error. It bypasses the
// circuit breaker, because an older server's rejection would look like a working store.
func (r *abandoner) send(ctx context.Context, attempts []*abandonedAttempt) (first *Error) {
	items := make([]*warifuv1.ReconcileItem, len(attempts))
	for i, a := range attempts {
		items[i] = &warifuv1.ReconcileItem{Consumer: a.consumer, EventId: a.eventID, AttemptId: a.id, Evidence: warifuv1.Evidence_EVIDENCE_NOT_STARTED}
	}
	results, requestErr := r.client.requestReconcile(ctx, items)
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
			r.remove(a)
		case r.reschedule(a, released, time.Now()) && err != nil && a.fallback != nil:
			a.fallback()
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

// stop ends the background loop. Attempts that are added later wait for flush.
func (r *abandoner) stop() {
	r.runningMu.Lock()
	r.cancel()
	r.runningMu.Unlock()
	r.loop.Wait()
}

// flush sends every attempt for the last time, and logs a failure.
func (r *abandoner) flush(timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var err *Error
	for attempts := r.filter(func(*abandonedAttempt) bool { return true }); len(attempts) > 0; {
		sentAt, delay := time.Now(), abandonDelayMin
		if err = r.sendAll(ctx, attempts, false); err != nil {
			delay = resendDelay(err)
		}
		attempts = r.filter(func(a *abandonedAttempt) bool {
			return a.answeredAt.IsZero() || sentAt.Before(a.settleAt)
		})
		if len(attempts) > 0 && backoff.Sleep(ctx, delay) != nil {
			break
		}
	}
	if left := r.filter(func(a *abandonedAttempt) bool { return a.answeredAt.IsZero() }); len(left) > 0 {
		r.client.log.Warn(messageNotAbandoned, "count", len(left), "error", err.orNil())
	}
}

// abandonClaim gives up the attempt of a claim that may have been granted. claimErr may be nil.
func (c *Client) abandonClaim(e *Event, s claimSettings, claimErr *Error, unbatched bool) {
	a := &abandonedAttempt{consumer: e.Consumer, eventID: e.ID, id: s.attemptID}
	if unbatched && claimErr != nil { // a batched claim's late response goes to abandonOrphan instead
		a.fallback, a.settleAt = c.withdrawal(e, s, *claimErr), time.Now().Add(abandonSettleTime)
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

// abandonOrphan gives up a grant that arrived after its caller stopped waiting.
func (c *Client) abandonOrphan(call *call[claimItem, *warifuv1.BatchClaimResult]) {
	if g := orphanedGrant(call); g != nil {
		c.abandoned.abandon(&abandonedAttempt{consumer: g.Consumer, eventID: g.EventID, id: g.AttemptID, fallback: func() {
			c.background.Go(func() { _ = c.releaseUnused(context.Background(), g, true) }) // releaseUnused logs the error
		}})
	}
}

// orphanedGrant returns the call's grant, unless its caller chose the attempt ID and can still use it.
func orphanedGrant(call *call[claimItem, *warifuv1.BatchClaimResult]) *Grant {
	if call.err != nil || !call.item.generatedID {
		return nil
	}
	result, err := readClaim(&call.item.request, call.reply.GetClaim(), call.sentAt)
	if err != nil || result.Decision != Granted || result.Grant.Recorded {
		return nil
	}
	return &result.Grant
}
