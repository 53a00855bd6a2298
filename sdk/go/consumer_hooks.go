package warifu

import (
	"context"
	"slices"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/bulk"
	"github.com/warifu/warifu/sdk/go/internal/marks"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/shared/hooks"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

// clientHooks has the operations that the consumer loop, the middleware and the proxy need beyond
// the public API. They reach it through hooks.Of.
type clientHooks struct{}

type provideHooks = hooks.Provide[clientHooks] //nolint:unused // Client embeds it

// ObserveHints returns the option that [observeHints] describes.
func (clientHooks) ObserveHints(unusable error, alternatives ...Event) ClaimOption {
	return &observeHints{alternatives, unusable}
}

// DoGated is [Client.Do] with a gate, in which it stores what the claim has found. A deferral gives
// [ErrInProgress]. The caller must report a handler's error with Save, which also releases the grant.
//
//nolint:revive // the client comes before the context, as a receiver would
func (clientHooks) DoGated(c *Client, ctx context.Context, e *Event, handler Handler, opts []ClaimOption, gate *progress.Claim) (Result, error) {
	return c.doGated(ctx, e, handler, opts, gate)
}

// NewItem returns an item whose reports go to r.
func (clientHooks) NewItem(index int, e *Event, g *Grant, r *bulk.Report[Completion]) Item {
	return Item{Index: index, Event: *e, Grant: *g, report: r}
}

// BatchOptions returns the options for the claims of a batch, and the test for an error that splits it.
func (clientHooks) BatchOptions(opts []ClaimOption) (_ []ClaimOption, splits func(error) bool, _ error) {
	if err := checkBatchOptions(opts); err != nil {
		return nil, nil, err
	}
	return append(slices.Clip(opts), renewTogether{}), splitsBatch(opts), nil
}

// Save reports a failure under a gated grant. It returns an error if the server has not answered, and then
// resends the report in the background, as it would a release.
//
//nolint:revive // the client comes before the context, as a receiver would
func (clientHooks) Save(c *Client, ctx context.Context, g *Grant, f progress.Failure) error {
	if !c.gate.enter() {
		return closedError(opRelease)
	}
	defer c.gate.exit()
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, releaseTimeout)
	defer cancel()
	err := c.save(ctx, g, &f)
	if conclusive(err) {
		return nil
	}
	c.log.WarnContext(ctx, "warifu: failed to report a failure", "consumer", g.Consumer, "fence", g.Fence, "error", err)
	c.releases.enqueue(&pendingCompletion{grant: *g, failure: &f})
	return err
}

// FinishLate reports the outcome of a handler that outlived its Do call. Like Do, it resends what
// the server does not acknowledge. It returns an error if an effect stays unrecorded.
//
//nolint:revive // the client comes before the context, as a receiver would
func (clientHooks) FinishLate(c *Client, ctx context.Context, g *Grant, done Completion, err error, opts []ClaimOption) error {
	kinds, _ := rejectionsIfAny(opts) // Do has validated them
	done, err = handlerResult(done, kinds.reject(err))
	_, noEffect := marks.Find[*marks.RetryableError](err)
	var steps stepsSummary
	if run := stepRunOf(ctx); run != nil {
		steps = run.summary()
	}
	noEffect = noEffect && !steps.unknown
	if err != nil && (!noEffect || g.Unprotected) {
		return nil
	}
	if c.observes(g) {
		c.completeObserved(ctx, g, &done)
		return nil
	}
	if !c.gate.enter() {
		if noEffect {
			return nil
		}
		return closedError(opComplete)
	}
	defer c.gate.exit()
	if noEffect {
		_ = c.releaseAfter(ctx, g, steps.saver, newClaimSettings(opts).generatedID) // it logs and resends a failed release
		return nil
	}
	if g.Unprotected { // Do has journaled the run as one that may have happened
		_, failed := c.complete(ctx, g, &preparedCompletion{Completion: done})
		return failed.orNil()
	}
	if result, err := c.completeWithinLease(ctx, g, &done, time.Time{}); !result.Accepted {
		return err
	}
	return nil
}

// CloseBy makes a Close that starts before the deadline return by then. A timeout that the
// application has set wins, unless override is true.
func (clientHooks) CloseBy(c *Client, deadline time.Time, override bool) {
	if c.closing.timeout == closeDefault || override {
		c.closing.deadline.Store(&deadline)
	}
}
