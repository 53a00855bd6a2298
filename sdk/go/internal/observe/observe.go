// Package observe gives the middleware and the consumer loop what they need of a client's observe mode.
package observe

import (
	"context"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/hooks"
)

var hints = hooks.Of(&warifu.Client{}).ObserveHints

// On reports whether a backend or handler is in observe mode.
func On(v any) bool {
	o, ok := v.(interface{ Observing() bool })
	return ok && o.Observing()
}

// Alternatives lists the forms in which the caller would claim the event after a mismatch. An
// observing client reports them in turn. Any other backend ignores the option.
func Alternatives(events ...warifu.Event) warifu.ClaimOption { return hints(nil, events...) }

// Unusable tells an observing client why an event lacks its ID or its digests. cause may be nil.
func Unusable(cause error) warifu.ClaimOption { return hints(cause) }

// Doer is a client, or a backend around one.
type Doer interface {
	Do(ctx context.Context, e warifu.Event, handler warifu.Handler, opts ...warifu.ClaimOption) (warifu.Result, error)
}

// CountUnusable makes an observing client count and log a request that has no event.
func CountUnusable(ctx context.Context, client Doer, consumer string, cause error) {
	nothing := func(context.Context, warifu.Grant) (warifu.Completion, error) { return warifu.Completion{}, nil }
	_, _ = client.Do(ctx, warifu.Event{Consumer: consumer}, nothing, Unusable(cause)) // it cannot fail
}
