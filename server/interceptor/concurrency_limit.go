package interceptor

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/overload"
)

// Limiter applies an overload.Limiter to RPCs. A call holds a permit for its whole duration, and
// also a slot while its handler runs and may use the store. Both are limited in number.
type Limiter struct {
	*overload.Limiter
	// overloadErrors holds a preallocated OVERLOADED error for each retry delay, in units of
	// retryStep.
	overloadErrors [overload.RetryAfterMax/retryStep + 1]*fault.Fault
	tooLateError   *fault.Fault
	streams        atomic.Int64
}

// streamsMax limits streaming RPCs, which only gRPC reflection uses.
const streamsMax = 16

const retryStep = 50 * time.Millisecond

// NewLimiter returns a limiter with maxInFlight permits, from 1 to overload.CeilingMax. The number
// of slots adapts to the store's latency. A fifth of each is reserved for calls that finish granted
// work, such as completions.
func NewLimiter(maxInFlight int) (*Limiter, error) {
	return newLimiter(overload.Config{
		Ceiling: maxInFlight,
		Clock:   time.Now, //nolint:forbidigo // context deadlines use the real clock
	})
}

func newLimiter(cfg overload.Config) (*Limiter, error) {
	inner, err := overload.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("limit: %w", err)
	}
	l := &Limiter{Limiter: inner}
	overloaded := fault.New(warifuv1.Reason_REASON_OVERLOADED,
		"too many calls are in flight; nothing was applied; retry after retry_after").WithCause(overload.ErrOverloaded)
	for i := range l.overloadErrors {
		l.overloadErrors[i] = overloaded.After(time.Duration(i) * retryStep)
	}
	l.tooLateError = fault.New(warifuv1.Reason_REASON_DEADLINE_EXCEEDED,
		"the deadline is too short for this call at current latency; nothing was applied; retry with a longer deadline").WithCause(overload.ErrTooLate)
	return l, nil
}

// Shed returns the total number of rejected calls.
func (l *Limiter) Shed() int64 {
	total := int64(0)
	for c := range overload.Class(overload.Classes) {
		total += l.Limiter.Shed(c)
	}
	return total
}

// ShedOf returns the number of rejected calls of one class.
func (l *Limiter) ShedOf(c overload.Class) int64 { return l.Limiter.Shed(c) }

// Limit acquires a permit before the body is read and a slot before the handler runs. It rejects
// the call if either is unavailable.
func Limit(l *Limiter) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			call := CallFrom(ctx)
			if spec.StreamType != connect.StreamTypeUnary {
				// Streams can be idle and never use the store, so they have a separate limit.
				if l.streams.Add(1) > streamsMax {
					l.streams.Add(-1)
					return l.overloadErrors[0]
				}
				defer l.streams.Add(-1)
				return next(ctx, spec, stream)
			}
			s := &call.slot
			if err := l.Enter(&s.ticket, call.Method.Class); err != nil {
				return l.apiError(err)
			}
			defer s.ticket.Leave() // also when the handler panics
			s.limiter, s.call, s.ServerStream = l, call, stream
			err := next(ctx, spec, s)
			s.ticket.Done(s.outcome(err), call.items)
			return err
		}
	}
}

func (l *Limiter) apiError(err error) error {
	switch {
	case errors.Is(err, overload.ErrOverloaded):
		return l.overloadErrors[l.RetryAfter()/retryStep]
	case errors.Is(err, overload.ErrTooLate):
		return l.tooLateError
	}
	return Ended(err)
}

// slotStream holds a slot from the end of Receive to the start of Send, so a slow client does not
// occupy one.
type slotStream struct {
	connect.ServerStream
	limiter     *Limiter
	call        *Call
	ticket      overload.Ticket
	usedStore   bool // the call's latency reflects the store's load; see Call.About and Call.Contended
	storeFailed bool // the store failed for part of the call
}

// Receive reads the request and then waits for a slot.
func (s *slotStream) Receive(msg any) error {
	if err := s.ServerStream.Receive(msg); err != nil {
		return err
	}
	if err := s.ticket.Work(s.call); err != nil {
		return s.limiter.apiError(err)
	}
	return nil
}

// Send releases the slot and then writes the response.
func (s *slotStream) Send(msg any) error {
	s.ticket.Done(s.outcome(nil), s.call.items)
	return s.ServerStream.Send(msg)
}

// ReleaseSlot frees the call's slot early. A handler calls it before it waits for a third party, so
// that the wait keeps no other call from the store.
func (c *Call) ReleaseSlot() { c.slot.ticket.Done(overload.Silent, 0) }

// outcome classifies the finished call for the algorithm that adjusts the number of slots.
func (s *slotStream) outcome(err error) overload.Outcome {
	switch {
	case !s.usedStore:
		return overload.Silent
	case err != nil:
		return outcomeOf(fault.Of(err).Reason)
	case s.storeFailed:
		return overload.Abandoned
	}
	return overload.Answered
}

// outcomeOf tells the limiter whether a failed call is a sign of overload. Dropped always is, and
// Silent never is. Abandoned is one only if the call was slow: a fast failure usually means that
// the store is down, not overloaded.
func outcomeOf(r warifuv1.Reason) overload.Outcome {
	switch r {
	case warifuv1.Reason_REASON_OVERLOADED, warifuv1.Reason_REASON_OUTCOME_UNKNOWN:
		return overload.Dropped
	case warifuv1.Reason_REASON_DEADLINE_EXCEEDED, warifuv1.Reason_REASON_CANCELED,
		warifuv1.Reason_REASON_STORE_UNAVAILABLE:
		return overload.Abandoned
	case warifuv1.Reason_REASON_STORE_FULL: // the store read the key before it refused
		return overload.Answered
	default:
		return overload.Silent
	}
}
