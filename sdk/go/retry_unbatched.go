package warifu

import (
	"context"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/liveness"
)

// claimAlone makes one claim by itself: those that wait would hold up others.
// Whoever does nothing under its attempt after an error calls leave.
func (c *Client) claimAlone(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion) (Claim, *Error) {
	var (
		item   claimItem
		reply  *warifuv1.ClaimResponse
		sentAt time.Time
	)
	item.fill(e, &s, record)
	err := c.single(ctx, opClaim, s.wait, func(ctx context.Context) (err error) {
		sentAt = time.Now()
		reply, err = c.rpc.Claim(ctx, &item.request)
		return err
	})
	if err != nil {
		return Claim{}, err
	}
	return readClaim(&item.request, reply, sentAt)
}

func (c *Client) lookup(ctx context.Context, consumer, eventID string) (Record, *Error) {
	var reply *warifuv1.LookupResponse
	if err := checkText(opLookup, "consumer", consumer, "event_id", eventID); err != nil {
		return Record{}, err
	}
	ctx, span := c.begin(ctx, opLookup, consumer)
	request := &warifuv1.LookupRequest{Consumer: consumer, EventId: eventID}
	err := c.single(ctx, opLookup, 0, func(ctx context.Context) (err error) {
		reply, err = hedge(ctx, c, c.hedging, func(ctx context.Context) (*warifuv1.LookupResponse, error) {
			return c.rpc.Lookup(ctx, request)
		})
		return err
	})
	var record Record
	if err == nil {
		record, err = readLookup(consumer, eventID, reply)
	}
	span.ended(err)
	return record, err
}

// single makes one call that is not batched, with tries like all others.
func (c *Client) single(ctx context.Context, op string, extra time.Duration, call func(context.Context) error) *Error {
	return c.persist(ctx, func(last bool) *Error {
		if op == opClaim {
			if err := c.admit(); err != nil {
				return err
			}
		}
		trip := c.tripOf(op, 1)
		if trip.Refused() {
			return away(awayRetryAfter)
		}
		try, cancel := context.WithTimeout(ctx, limited(c.timeout+extra, trip))
		defer cancel()
		err := call(liveness.WithWait(try, extra))
		var e *Error
		if err != nil {
			e = failedCall(op, err)
		}
		if op == opLookup {
			trip.Left() // reads say nothing: a server may answer them from memory
		} else {
			c.tripEnded(ctx, trip, e)
		}
		switch {
		case err == nil:
			c.budget.settle(1, nil)
			return nil
		case ctx.Err() != nil:
			return ended(ctx, op, true)
		}
		e.again = e.again && !last
		c.budget.settle(0, []*Error{e})
		return e
	})
}
