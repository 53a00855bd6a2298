package consumer

import (
	"context"
	"slices"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// WithRecovery is [warifu.WithRecovery] for [Service]. The lookup also gets the message, and
// Config.HandlerTimeout limits it. If it fails or panics, the loop parks the message and looks
// again after Config.ParkDelay. After an [Unavailable] error, the message waits in place.
func WithRecovery(delay time.Duration, lookup func(ctx context.Context, m *Message, d warifu.Doubt) (done warifu.Completion, found bool, err error)) warifu.ClaimOption {
	if lookup == nil {
		return warifu.WithRecovery(delay, nil)
	}
	return &recovery{warifu.WithRecovery(delay, nil), func(a *attempt, m *Message) warifu.ClaimOption {
		return warifu.WithRecovery(delay, bindLookup(a, m, lookup))
	}}
}

// WithStepRecovery is [warifu.WithStepRecovery] for [Service]. Its lookup follows the rules of [WithRecovery].
func WithStepRecovery[T any](name string, delay time.Duration, lookup func(ctx context.Context, m *Message, d warifu.Doubt) (result T, found bool, err error)) warifu.ClaimOption {
	unbound := warifu.WithStepRecovery[T](name, delay, nil)
	if lookup == nil {
		return unbound
	}
	return &recovery{unbound, func(a *attempt, m *Message) warifu.ClaimOption {
		return warifu.WithStepRecovery(name, delay, bindLookup(a, m, lookup))
	}}
}

type recovery struct {
	warifu.ClaimOption // has no lookup, so a claim outside Service fails as invalid
	bind               func(*attempt, *Message) warifu.ClaimOption
}

// claimOptions returns the handler's options, with any recovery bound to the message.
func (h *serviceHandler) claimOptions(a *attempt, m *Message) []warifu.ClaimOption {
	opts := h.opts
	for i, opt := range h.opts {
		if r, ok := opt.(*recovery); ok {
			opts = slices.Clone(opts)
			opts[i] = r.bind(a, m)
		}
	}
	return opts
}

func bindLookup[T any](a *attempt, m *Message, lookup func(context.Context, *Message, warifu.Doubt) (T, bool, error)) func(context.Context, warifu.Doubt) (T, bool, error) {
	type answer struct {
		result T
		found  bool
	}
	return func(ctx context.Context, d warifu.Doubt) (T, bool, error) {
		got, err := supervise(ctx, a, func(ctx context.Context, started func()) (got answer, err error) {
			defer recoverTo(&err)
			started()
			got.result, got.found, err = lookup(ctx, m, d)
			return got, err
		}, nil)
		a.update(func() { a.lookupErr = err })
		if err != nil && a.job != nil && !isUnavailable(err) {
			a.job.log().WarnContext(ctx, "warifu: recovery lookup failed", "error", err)
		}
		return got.result, got.found, err
	}
}
