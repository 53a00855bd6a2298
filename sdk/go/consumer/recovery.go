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
	return &recovery{warifu.WithRecovery(delay, nil), delay, lookup}
}

type recovery struct {
	warifu.ClaimOption // has no lookup, so a claim outside Service fails as invalid
	delay              time.Duration
	lookup             func(context.Context, *Message, warifu.Doubt) (warifu.Completion, bool, error)
}

// claimOptions returns the handler's options, with any recovery bound to the message.
func (h *serviceHandler) claimOptions(a *attempt, m *Message) []warifu.ClaimOption {
	opts := h.opts
	for i, opt := range h.opts {
		if r, ok := opt.(*recovery); ok && r.lookup != nil {
			opts = slices.Clone(opts)
			opts[i] = r.bind(a, m)
		}
	}
	return opts
}

func (r *recovery) bind(a *attempt, m *Message) warifu.ClaimOption {
	type answer struct {
		done  warifu.Completion
		found bool
	}
	return warifu.WithRecovery(r.delay, func(ctx context.Context, d warifu.Doubt) (warifu.Completion, bool, error) {
		got, err := supervise(ctx, a, func(ctx context.Context, started func()) (got answer, err error) {
			defer recoverTo(&err)
			started()
			got.done, got.found, err = r.lookup(ctx, m, d)
			return got, err
		}, nil)
		a.update(func() { a.lookupErr = err })
		if err != nil && a.job != nil && !isUnavailable(err) {
			a.job.log().WarnContext(ctx, "warifu: recovery lookup failed", "error", err)
		}
		return got.done, got.found, err
	})
}
