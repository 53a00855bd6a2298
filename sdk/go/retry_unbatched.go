package warifu

import (
	"context"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/liveness"
)

// claimUnbatched sends one claim in its own request. A claim can ask the server to wait for another
// attempt to finish, and in a batch that wait would delay all the other claims.
//
// After an error, the server may still have granted the claim. A caller that then gives up must
// abandon the attempt.
func (c *Client) claimUnbatched(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion) (Claim, *Error) {
	var (
		item   claimItem
		reply  *warifuv1.ClaimResponse
		sentAt time.Time
		tries  int
	)
	item.fill(e, &s, record)
	err := c.callUnbatched(ctx, opClaim, s.wait, func(ctx context.Context) (err error) {
		sentAt, tries = time.Now(), tries+1
		reply, err = c.rpc.Claim(ctx, &item.request)
		return err
	})
	if err != nil {
		return Claim{}, err
	}
	result, err := readClaim(&item.request, reply, sentAt)
	result.resent = tries > 1
	return result, err
}

func (c *Client) lookup(ctx context.Context, consumer, eventID string) (Record, *Error) {
	var reply *warifuv1.LookupResponse
	if err := checkText(opLookup, "consumer", consumer, "event_id", eventID); err != nil {
		return Record{}, err
	}
	ctx, span := c.startSpan(ctx, opLookup, consumer)
	request := &warifuv1.LookupRequest{Consumer: consumer, EventId: eventID}
	err := c.callUnbatched(ctx, opLookup, 0, func(ctx context.Context) (err error) {
		reply, err = hedge(ctx, c, c.hedgeDelay, func(ctx context.Context) (*warifuv1.LookupResponse, error) {
			return c.rpc.Lookup(ctx, request)
		})
		return err
	})
	var record Record
	if err == nil {
		record, err = readLookup(consumer, eventID, reply)
	}
	span.endCall(err)
	return record, err
}

// callUnbatched runs one RPC with retries. serverWait is how long the server may wait before it
// responds, and is added to the timeout of each try.
func (c *Client) callUnbatched(ctx context.Context, op string, serverWait time.Duration, call func(context.Context) error) *Error {
	tries := 0
	return c.withRetries(ctx, func(last bool) *Error {
		tries++
		if op == opClaim {
			if err := c.checkBreaker(); err != nil {
				return err
			}
		}
		rt := c.beginRoundTrip(op, 1)
		if rt.Refused() {
			return breakerOpenError(breakerRetryAfter)
		}
		tryCtx, cancel := context.WithTimeout(ctx, roundTripTimeout(c.timeout+serverWait, rt))
		defer cancel()
		err := call(liveness.WithWait(tryCtx, serverWait))
		var e *Error
		if err != nil {
			e = fromRPCError(op, err)
		}
		// Two outcomes say nothing to the circuit breaker. A lookup can succeed from the server's memory while
		// the store is down. The retry of a waiting claim takes too long to disprove a dead connection.
		awaitsRetry := serverWait > 0 && tries == 1 && !last && e != nil && isOutage(e) && !e.NotApplied && !c.breaker.Away()
		if op == opLookup || awaitsRetry {
			rt.Left()
		} else {
			c.endRoundTrip(ctx, rt, e)
		}
		switch {
		case err == nil:
			c.budget.record(1, nil)
			return nil
		case ctx.Err() != nil:
			return contextError(ctx, op, true)
		}
		e.retryable = e.retryable && !last
		c.budget.record(0, []*Error{e})
		return e
	})
}
