package once

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"syscall"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const retryInterval = time.Second

// do is Client.Do for a short-lived process. Only this process knows whether the command ran, and
// the SDK's background retries would end with it. So do returns only when the server knows too, or
// when --complete-timeout has passed.
func (o *once) do(ctx context.Context, remote *warifu.Client) (warifu.Result, error) {
	result, err := remote.Do(ctx, o.event, o.handle, o.options()...)
	if o.claimFailed(err) && errors.Is(err, warifu.ErrOutcomeUnknown) {
		// The lost response may have been a grant. The client abandons it once the server answers.
		o.retry(ctx, "retrying the claim", err, func(retrying context.Context) bool {
			// Do could outlast the timeout on a server that hangs, so wait until a read gets any answer.
			if _, lookupErr := remote.Lookup(retrying, o.event.Consumer, o.event.ID); isTransient(lookupErr) || retrying.Err() != nil {
				return false
			}
			result, err = remote.Do(ctx, o.event, o.handle, o.options()...) // the timeout must not stop the command
			return !o.claimFailed(err)
		})
		if o.grant == nil && (isTransient(err) || ctx.Err() != nil) {
			output.Row(o.sys.Stderr, "warifu once: the claim may have been granted; unless the server answers now, its lease will expire and the consumer's policy applies")
		}
	}
	switch {
	case result.Unprotected && result.Accepted:
		o.awaitReport(ctx, remote)
	case !isTransient(err):
	case result.Applied && !result.Accepted && !result.Unprotected:
		s := &result.Stored
		done := warifu.Completion{Outcome: s.Outcome, Body: s.Body, ContentType: s.ContentType, Metadata: s.Metadata}
		err = o.resend(ctx, "resending the outcome", err, func(ctx context.Context) error { return remote.Complete(ctx, *o.grant, done) })
	case o.releaseCause != nil && !result.Unprotected:
		err = o.resend(ctx, "resending the release", err, func(ctx context.Context) error { return remote.Release(ctx, *o.grant) })
		err = errors.Join(o.releaseCause, err)
	}
	return result, err
}

// claimFailed reports whether an outage ended Do before it called the handler.
func (o *once) claimFailed(err error) bool { return o.grant == nil && isTransient(err) }

// resend repeats a call that failed with err, and returns its last error. An earlier signal, which
// was meant for the command, does not stop it.
func (o *once) resend(ctx context.Context, action string, err error, call func(context.Context) error) error {
	ctx, stop := signal.NotifyContext(context.WithoutCancel(ctx), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	o.retry(ctx, action, err, func(ctx context.Context) bool {
		err = call(ctx)
		return !isTransient(err)
	})
	return err
}

// retry calls try until it returns true, ctx ends or --complete-timeout has passed.
func (o *once) retry(ctx context.Context, action string, cause error, try func(context.Context) (finished bool)) {
	if o.completeTimeout == 0 || ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, o.completeTimeout)
	defer cancel()
	output.Row(o.sys.Stderr, fmt.Sprintf("warifu once: %s for up to %s (--complete-timeout): %v", action, o.completeTimeout, cause))
	for backoff.Sleep(ctx, retryInterval) == nil {
		if try(ctx) {
			return
		}
	}
}

func isTransient(err error) bool {
	return client.IsAny(err, warifu.ErrUnavailable, warifu.ErrOverloaded, warifu.ErrInternal, warifu.ErrReply)
}
