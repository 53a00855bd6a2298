package consumer

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/observe"
)

// With an observing client, the loop hands every readable message to the handler. It makes no call
// that could delay a new one, so it does not detect messages that crash the worker.

// observePolicyWait limits how long an observing consumer waits for its policy as it starts.
const observePolicyWait = time.Second

// Observing reports whether the client is in observe mode.
func (h *serviceHandler) Observing() bool { return h.client.Observing() }

func (h *serviceHandler) handleObserved(ctx context.Context, a *attempt, e warifu.Event, m *Message) Attempt {
	if result, finished := h.handOver(ctx, a, &e); finished {
		return result
	}
	run := func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) { return h.run(ctx, a, &e, m, &g) }
	opts := slices.Clip(h.opts)
	if m != nil && m.unusable != nil {
		opts = append(opts, observe.Unusable(m.unusable))
	}
	if j := a.job; j != nil && j.reuse != nil {
		opts = append(opts, observe.Alternatives(j.reuse.recheck(e)), observe.Alternatives(j.reuse.qualify(e)))
	}
	if v := a.invocation; v != nil {
		v.client.Store(h.client)
		defer v.enterHandler()()
	}
	start := time.Now()
	result, err := h.client.Do(ctx, e, run, opts...)
	if v := a.invocation; v != nil && result.Applied {
		v.observeRun(time.Since(start))
	}
	a.update(func() { a.outcomeUnknown = !result.Applied && !warifu.IsRetryable(err) })
	return Attempt{Result: result, Err: err, Failed: !result.Applied}
}

// handOver records the outcome that an enforcing worker has parked with the message, or its grant would end in doubt.
// It reports whether that worker has finished the event, which then must not run again.
func (h *serviceHandler) handOver(ctx context.Context, a *attempt, e *warifu.Event) (_ Attempt, finished bool) {
	if a.job == nil || !a.job.Parked {
		return Attempt{}, false
	}
	_ = a.resendReport(ctx, h) // the client goes on resending it
	carried := a.carried(e)
	if carried == nil {
		return Attempt{}, false
	}
	if err := h.sendCarried(ctx, e, carried); err != nil {
		a.job.log().WarnContext(ctx, "warifu: cannot record a parked completion", "error", err)
		return Attempt{Err: warifu.ErrInProgress}, true // only this copy waits: no error may stop or pause an observing worker
	}
	done := &carried.done
	stored := warifu.Stored{Outcome: done.Outcome, Body: done.Body, ContentType: done.ContentType, Metadata: done.Metadata}
	if carried.omitted {
		stored.Omitted = warifu.TooLarge
	}
	return Attempt{Result: warifu.Result{Stored: stored, Replayed: true, Accepted: true}}, carried.isOf(e)
}

// excuse lets an observing consumer handle a message that it could not identify. It returns the error
// that still applies.
func (j *job) excuse(unusable error) error {
	if j.Unreadable != nil || !observe.On(j.cfg.Handler) {
		return unusable
	}
	if j.Message.unusable = unusable; j.identity.ID == "" {
		j.anonymous = rand.Text()
	}
	return nil
}

// observedPolicy returns as much of the policy as is available. No failure stops an observing consumer.
func (c *Consumer) observedPolicy(ctx context.Context) (policy warifu.Policy, known bool) {
	ctx, cancel := context.WithTimeout(ctx, observePolicyWait)
	defer cancel()
	policy, err := c.cfg.Handler.Policy(ctx, c.cfg.Name)
	if err != nil {
		c.cfg.Logger.WarnContext(ctx, "warifu: observe mode: cannot read the policy", "error", err)
	}
	return policy, err == nil
}
