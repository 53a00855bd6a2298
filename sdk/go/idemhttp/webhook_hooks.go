package idemhttp

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/observe"
)

const (
	schemeHook        = "http-hook-sha256/v1"
	hookLookupTimeout = time.Second
)

// hookOf returns the hook that sent a request, or "" if the sender names none. w may be nil.
func (w *Webhook) hookOf(r *http.Request) string {
	if w == nil || w.hookHeader == "" {
		return ""
	}
	return r.Header.Get(w.hookHeader)
}

// backendFor returns the backend for one request. It keeps *eventID equal to the ID that it claims.
func (w *Webhook) backendFor(r *http.Request, guard *inFlightGuard, eventID *string) Backend {
	if hook := w.hookOf(r); hook != "" {
		return &hookBackend{guard: guard, hook: hook, eventID: eventID}
	}
	return guard
}

// hookBackend runs a delivery once for each hook that sends it.
//
// The first hook claims the event ID that all hooks share, and adds a digest of its hook ID. Any
// other hook gets a mismatch, and claims a separate event ID. Stored records, such as those of
// 0.2.0, use these IDs, so one ID for each hook would run their deliveries again.
type hookBackend struct {
	guard   *inFlightGuard
	hook    string
	eventID *string
}

func (b *hookBackend) Do(ctx context.Context, e warifu.Event, handler warifu.Handler, opts ...warifu.ClaimOption) (warifu.Result, error) {
	shared := e
	// The hook's digest comes first, because the guard recognizes a retry by that one.
	shared.Digests = append([]warifu.Digest{requestDigest(schemeHook, "", "", []byte(b.hook))}, e.Digests...)
	e.ID = EventID(e.ID, "", "", b.hook)
	if observe.On(b.guard.next) {
		return b.observe(ctx, shared, e, handler, opts)
	}
	if !b.hasRecord(ctx, &e) {
		if result, mismatch, err := b.try(ctx, &shared, handler, opts); !mismatch {
			return result, err
		}
		if e.Digests[0].Scheme != schemeIDOnly { // the content may differ instead of the hook
			shared.Digests = shared.Digests[:1]
			if result, mismatch, err := b.try(ctx, &shared, declineChanged, opts); result.Accepted {
				return warifu.Result{}, warifu.ErrMismatch
			} else if !mismatch {
				return warifu.Result{}, err
			}
		}
	}
	*b.eventID = e.ID
	return b.guard.Do(ctx, e, handler, opts...)
}

func (b *hookBackend) observe(ctx context.Context, shared, separate warifu.Event, handler warifu.Handler, opts []warifu.ClaimOption) (warifu.Result, error) {
	if shared.ID == "" {
		return b.guard.Do(ctx, shared, handler, opts...)
	}
	sameHook := shared // with other content, which must not get a separate record
	sameHook.Digests = shared.Digests[:1]
	return b.guard.Do(ctx, shared, handler, append(slices.Clip(opts), observe.Alternatives(sameHook, separate))...)
}

func declineChanged(context.Context, warifu.Grant) (warifu.Completion, error) {
	return warifu.Completion{}, warifu.Retryable(warifu.ErrMismatch)
}

// try is Do, and reports whether the claim itself, not the handler, ended in a mismatch.
func (b *hookBackend) try(ctx context.Context, e *warifu.Event, handler warifu.Handler, opts []warifu.ClaimOption) (warifu.Result, bool, error) {
	ran := false
	result, err := b.guard.Do(ctx, *e, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		ran = true
		return handler(ctx, g)
	}, opts...)
	return result, !ran && errors.Is(err, warifu.ErrMismatch), err
}

// hasRecord finds a hook's separate record even if the shared one has expired or was forgotten. It
// ignores errors, so that the claim applies the consumer's failure policy.
func (b *hookBackend) hasRecord(ctx context.Context, e *warifu.Event) bool {
	source, ok := b.guard.next.(recordSource)
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, hookLookupTimeout)
	defer cancel()
	record, err := source.Lookup(ctx, e.Consumer, e.ID)
	return err == nil && record.State != warifu.StateAbsent
}
