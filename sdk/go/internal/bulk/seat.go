package bulk

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/warifu/warifu/sdk/go/internal/marks"
)

// errAborted leaves the outcome unknown.
var errAborted = errors.New("the batch handler panicked or exited")

// Seat is a granted event that waits for a handler. V describes the event, and C is the type of a completion.
type Seat[V, C any] struct {
	Value V

	lease   context.Context //nolint:containedctx // done once the event must not run any longer
	settled chan struct{}

	mu     sync.Mutex
	state  seatState
	call   *call      // valid while the seat is running
	report *Report[C] // the same
	done   C          // done and err are valid once it is settled
	err    error
}

type seatState uint8

const (
	waiting seatState = iota // for its first call, or for the next after a split
	running
	settled
)

// call is one call of the handler.
type call struct {
	cancel context.CancelCauseFunc
	leases atomic.Int64 // of its seats, that are not lost
}

// NewSeat returns a seat for an event whose own handler has the context lease.
func NewSeat[V, C any](lease context.Context, v V) *Seat[V, C] {
	return &Seat[V, C]{Value: v, lease: lease, settled: make(chan struct{})}
}

// Await returns what the event's own handler would have. The error is a retryable [NotRunError] if the seat's
// context ends while no call includes it.
func (s *Seat[V, C]) Await() (C, error) {
	select {
	case <-s.settled:
	case <-s.lease.Done():
		s.interrupt()
		<-s.settled
	}
	return s.done, s.err
}

func (s *Seat[V, C]) interrupt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch s.state {
	case waiting:
		s.withdraw()
	case running:
		if s.call.leases.Add(-1) == 0 {
			s.call.cancel(context.Cause(s.lease))
		}
		s.settleIfReported() // the handler may never return
	case settled:
	}
}

// The next three methods need s.mu.

func (s *Seat[V, C]) withdraw() {
	s.settle(*new(C), &marks.RetryableError{Err: NotRunError{context.Cause(s.lease)}})
}

func (s *Seat[V, C]) settleIfReported() {
	if done, ok, err := s.report.Get(); ok {
		s.settle(done, err)
	}
}

func (s *Seat[V, C]) settle(done C, err error) {
	if s.state != settled {
		s.state, s.done, s.err = settled, done, err
		close(s.settled)
	}
}

// begin adds the seat to a call, unless its context has ended.
func (s *Seat[V, C]) begin(c *call, report *Report[C]) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == settled || s.lease.Err() != nil {
		s.withdraw()
		return false
	}
	report.lease = s.lease
	s.state, s.call, s.report = running, c, report
	c.leases.Add(1)
	return true
}

// end follows the call. A seat without a report gets err, or waits for another call if that is nil.
func (s *Seat[V, C]) end(err error) (again bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settleIfReported()
	switch {
	case s.state == settled:
	case err != nil:
		s.settle(*new(C), err)
	case s.lease.Err() != nil:
		s.withdraw()
	default:
		s.state = waiting
	}
	return s.state == waiting
}

// Handler is a batch handler.
type Handler[V, C any] struct {
	// Call runs it. The reports correspond to the values.
	Call func(ctx context.Context, values []V, reports []Report[C]) error
	// Splits reports whether an error of Call had no effect, and may be the fault of one event.
	Splits func(error) bool
}

// Run settles the seats. It halves a batch whose call fails without effect.
func (h *Handler[V, C]) Run(ctx context.Context, seats []*Seat[V, C]) {
	if rest := h.callOnce(ctx, seats); len(rest) > 0 {
		half := (len(rest) + 1) / 2
		h.Run(ctx, rest[:half])
		h.Run(ctx, rest[half:])
	}
}

// callOnce returns the seats that need another call.
func (h *Handler[V, C]) callOnce(ctx context.Context, seats []*Seat[V, C]) (rest []*Seat[V, C]) {
	var c call
	ctx, c.cancel = context.WithCancelCause(ctx)
	defer c.cancel(nil)
	c.leases.Store(1) // or the loss of the first lease could cancel the call before the second seat begins
	begun, values, reports := make([]*Seat[V, C], 0, len(seats)), make([]V, 0, len(seats)), make([]Report[C], len(seats))
	for _, s := range seats {
		if s.begin(&c, &reports[len(begun)]) {
			begun, values = append(begun, s), append(values, s.Value)
		}
	}
	if len(begun) == 0 {
		return nil
	}
	if c.leases.Add(-1) == 0 {
		c.cancel(context.Cause(begun[0].lease))
	}
	err := errAborted
	defer func() {
		for _, s := range begun {
			if s.end(err) {
				rest = append(rest, s)
			}
		}
	}()
	switch err = h.Call(ctx, values, reports[:len(begun)]); {
	case err == nil:
		err = ErrUnreported
	case len(begun) > 1 && h.Splits(err):
		err = nil
	}
	return rest
}
