package warifu

import (
	"context"
	"errors"

	"github.com/warifu/warifu/sdk/go/internal/bulk"
)

// Errors in the results of a batch. After either, nack the message.
var (
	// ErrUnreported means that the handler returned nil without a report on the event. In
	// [Client.DoBatch], the outcome is then unknown.
	ErrUnreported = bulk.ErrUnreported
	// ErrBlocked means that the event has had no effect, because an earlier event with the same
	// order key must be delivered again.
	ErrBlocked = errors.New("an earlier event with the same order key failed")
)

// BatchHandler processes several events at once, and reports on each item. The error that it returns
// applies to the items without a report, and has the meanings listed at [Handler]. Its context is
// canceled when the caller's is done, or once all the leases are lost.
type BatchHandler func(ctx context.Context, items []Item) error

// Item is an event that a batch handler must process. Only the first report on it counts, and only
// before the handler returns. Its methods are safe for concurrent use.
type Item struct {
	// Index is the event's position in the list that the caller passed.
	Index int
	Event Event
	// Grant is zero in an inbox.
	Grant Grant

	report *bulk.Report[Completion]
}

// Complete reports that the event's effect has happened. Call it only after the effect, because
// [Client.DoBatch] stores the completion even if the handler then fails.
func (it *Item) Complete(c Completion) { it.report.Set(c, nil) }

// Fail reports an error for this event alone. It has the meanings listed at [Handler], so use
// [Reject] and [Retryable] as usual. A nil error is no report.
func (it *Item) Fail(err error) {
	if err != nil {
		it.report.Set(Completion{}, err)
	}
}

// Err returns nil while the handler may still apply the event. After a lost lease, it matches [ErrLeaseLost].
func (it *Item) Err() error { return it.report.Cause() }

// BatchResult is what a batch call did with one event. Result and Err mean what the return values of
// the call for a single event do. Ack the message if Accepted is true, even if Err is not nil.
type BatchResult struct {
	Result
	Err error
}
