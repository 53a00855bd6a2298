// Package retry repeats failed calls with backoff, within a budget that all calls of a client share.
package retry

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/liveness"
	"github.com/warifu/warifu/sdk/go/internal/transport"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const messageNotRetried = "the claim failed and was not retried because the circuit breaker is open"

// Policy has the fields of the client's RetryPolicy.
type Policy struct {
	Tries              int
	DelayMin, DelayMax time.Duration
}

// Retrier is shared by all calls of a client.
type Retrier struct {
	Budget *Budget
	policy Policy
	conn   *transport.Conn
	log    *slog.Logger
}

// New returns a Retrier with a full budget.
func New(policy Policy, conn *transport.Conn, log *slog.Logger) *Retrier {
	return &Retrier{Budget: newBudget(policy.DelayMax, conn.Timeout), policy: policy, conn: conn, log: log}
}

// Do calls the function until it succeeds or its error must not be retried. If any try had
// an unknown outcome, the returned error reports an unknown outcome too.
//
// If the server rejects a claim and is then unreachable for the retry, Do returns the
// rejection. The network error would look like an outage, and a consumer that fails open would run
// an event that the server had just refused.
func (r *Retrier) Do(ctx context.Context, send func(last bool) *transport.Failure) *transport.Failure {
	unknown := false
	var received *transport.Failure // the server's latest reply
	for try := 1; ; try++ {
		err := send(try >= r.policy.Tries)
		if err == nil {
			return nil
		}
		if try > 1 && err.Message == transport.MessageNotSent {
			err.Message = messageNotRetried
		}
		unknown = unknown || !err.NotApplied
		if err.Reason != "" || !err.Outage() {
			received = err
		}
		if !err.Retryable || !r.backOff(ctx, err, try) {
			if err.Op == transport.OpClaim && received != nil && !received.Outage() && ctx.Err() == nil {
				err = received
			}
			err.NotApplied = !unknown
			return err
		}
	}
}

// backOff waits before the next try. It returns false if ctx would be done before then.
func (r *Retrier) backOff(ctx context.Context, err *transport.Failure, try int) bool {
	ceiling := backoff.Exponential(r.policy.DelayMin, r.policy.DelayMax, try-1)
	d := err.RetryAfter + backoff.Jitter(0, ceiling, err.Jitter)
	if until, ok := ctx.Deadline(); ok && time.Until(until) <= d {
		return false
	}
	r.log.DebugContext(ctx, "warifu: retrying a call", "op", err.Op, "reason", err.Reason, "code", err.Code, "try", try+1, "after", d)
	if backoff.Sleep(ctx, d) != nil {
		err.Cause = errors.Join(err.Cause, context.Cause(ctx))
		return false
	}
	return true
}

// Unbatched runs one RPC with retries. serverWait is how long the server may wait before it
// responds, and is added to the timeout of each try.
func (r *Retrier) Unbatched(ctx context.Context, op string, serverWait time.Duration, call func(context.Context) error) *transport.Failure {
	tries := 0
	return r.Do(ctx, func(last bool) *transport.Failure {
		tries++
		if refused := r.conn.Admit(op); refused != nil {
			return refused
		}
		rt, refused := r.conn.Begin(op, 1)
		if refused != nil {
			return refused
		}
		tryCtx, cancel := context.WithTimeout(ctx, r.conn.TimeoutOf(rt, serverWait))
		defer cancel()
		err := call(liveness.WithWait(tryCtx, serverWait))
		var e *transport.Failure
		if err != nil {
			e = transport.FromRPC(op, err)
		}
		// Two outcomes say nothing to the circuit breaker. A lookup can succeed from the server's memory while
		// the store is down. The retry of a waiting claim takes too long to disprove a dead connection.
		awaitsRetry := serverWait > 0 && tries == 1 && !last && e.Outage() && !e.NotApplied && !r.conn.Breaker.Away()
		if op == transport.OpLookup || awaitsRetry {
			rt.Left()
		} else {
			r.conn.End(ctx, rt, e.Outage())
		}
		switch {
		case err == nil:
			r.Budget.Record(1, nil)
			return nil
		case ctx.Err() != nil:
			return transport.FromContext(ctx, op, true)
		}
		e.Retryable = e.Retryable && !last
		r.Budget.Record(0, []*transport.Failure{e})
		return e
	})
}
