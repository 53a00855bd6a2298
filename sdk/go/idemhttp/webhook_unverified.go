package idemhttp

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/warifu/warifu/internal/hooks"
	warifu "github.com/warifu/warifu/sdk/go"
)

// This file deduplicates webhooks whose handler checks the signature, as a service behind the proxy
// does. Any request may be a forgery until the handler responds with 2xx, so a delivery has two records:
//
//   - The content record's event ID covers the delivery's ID and its content. It holds the response
//     or the unknown outcome. A forgery with other content can neither block nor read it.
//   - The ID record's event ID covers only the delivery's ID. It stops a redelivery whose content
//     has changed. Only a success completes it, and its holder delays others only for Config.Wait.
//
// A delivery that had to go on without the ID record puts its success in a third, the fallback record.

// unverifiedWaitDefault fits twice, once for each record, into Twilio's time limit of 15 s.
const unverifiedWaitDefault = 5 * time.Second

// webhookHooks has the operations of [Webhook] that only the proxy needs. It reaches them through hooks.Of.
type webhookHooks struct{}

var _ hooks.Provider[webhookHooks] = (*Webhook)(nil)

type provideHooks = hooks.Provide[webhookHooks] //nolint:unused // Webhook embeds it

// Unverified returns a Webhook for a [Middleware] whose handler checks the signature. The backend must
// be a Warifu client. If optional is set, a request without an ID reaches the handler unclaimed.
func (webhookHooks) Unverified(id Extractor, optional bool) *Webhook {
	return &Webhook{name: "unverified", id: id, unverified: true, optional: optional}
}

func (w *Webhook) isUnverified() bool { return w != nil && w.unverified }

// scopeToContent moves the request to its content record, and keeps the ID record in x.idEvent.
func (x *exchange) scopeToContent() {
	x.idEvent = x.event
	x.idEvent.Digests = []warifu.Digest{requestDigest(schemeIDOnly, "", "", nil)}
	x.event.ID = contentEventID(&x.event)
	x.currentID = x.event.ID
	if x.previous.ID != "" && x.m.cfg.Previous.Principal == nil { // otherwise the route was not a webhook
		x.previous.ID = contentEventID(&x.previous)
	}
}

// contentEventID uses the last digest, which ignores the most differences.
func contentEventID(e *warifu.Event) string {
	if len(e.Digests) == 0 { // in observe mode, the content may be unusable
		return e.ID
	}
	return hashEventID(e.ID, string(e.Digests[len(e.Digests)-1].Value))
}

// errAccepted releases the content record of a request whose ID is accepted.
var errAccepted = errors.New("idemhttp: a delivery with this ID and other content was accepted")

// claimUnverified is claim for a request that may be forged. If the ID was accepted with other
// content, the result is a replay without a response.
func (x *exchange) claimUnverified(ctx context.Context) (warifu.Result, error) {
	x.begin = sync.OnceValue(x.begin)
	result, err := x.claim(ctx, x.handleOncePerID)
	if x.ran || !errors.Is(err, errAccepted) {
		return result, err
	}
	x.m.webhook.logSkipped(ctx, x.event.Description.Reference, x.event.ID)
	return warifu.Result{Stored: warifu.Stored{Outcome: warifu.Succeeded}, Replayed: true, Accepted: true}, nil
}

// handleOncePerID is handle, inside a claim of the ID record. It goes on without that claim if
// another request holds the record for too long, because that request may be forged.
func (x *exchange) handleOncePerID(ctx context.Context, g warifu.Grant) (done warifu.Completion, err error) {
	if !x.begin() { // from here on, a sender that tires of waiting does not cancel its delivery
		return done, warifu.Retryable(context.Cause(x.r.Context()))
	}
	fallback := x.idEvent
	fallback.ID = hashEventID(x.idEvent.ID, "fallback")
	run := func(contended bool) {
		if contended { // otherwise no request can have gone on without the ID record
			if _, err = x.hold(ctx, &fallback, func(warifu.Grant) {}); err != nil {
				return
			}
		}
		done, err = x.handle(ctx, g)
	}
	held, holdErr := x.hold(ctx, &x.idEvent, func(id warifu.Grant) { run(id.Attempt > 1) })
	if held {
		return done, err
	}
	if holdErr != nil {
		return done, holdErr
	}
	run(true)
	if x.succeeded() {
		_, _ = x.hold(ctx, &fallback, func(warifu.Grant) {}) // in any case, the content record has the success
	}
	return done, err
}

// hold calls run under a claim of e. It then completes e if the handler has succeeded, and otherwise
// releases it, even after a panic. Its error is retryable, and nil if another request has the record.
func (x *exchange) hold(ctx context.Context, e *warifu.Event, run func(warifu.Grant)) (held bool, err error) {
	var panicked any
	result, err := x.m.cfg.Backend.Do(ctx, *e, func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		held = true
		func() {
			defer func() { panicked = recover() }()
			run(g)
		}()
		if !x.succeeded() {
			return warifu.Completion{}, warifu.Retryable(errReleased)
		}
		return warifu.Completion{}, nil
	}, x.claimOptions()...)
	switch {
	case panicked != nil:
		panic(panicked)
	case held, errors.Is(err, warifu.ErrInProgress), errors.Is(err, warifu.ErrInDoubt):
		return held, nil
	case result.Replayed:
		x.event.ID = e.ID
		return false, warifu.Retryable(errAccepted)
	}
	return false, warifu.Retryable(err)
}

func (x *exchange) succeeded() bool {
	return x.action == actionStore && x.response.status < http.StatusMultipleChoices
}
