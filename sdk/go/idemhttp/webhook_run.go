package idemhttp

import (
	"context"
	"net/http"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/marks"
)

// serveEvent claims the delivery's event, and runs the handler unless it is a duplicate.
func (rc *Receiver) serveEvent(w http.ResponseWriter, r *http.Request, d *Delivery, event *warifu.Event, opts ...warifu.ClaimOption) {
	stop := rc.endpoint.checkRetention(r.Context())
	defer stop()
	ctx, begin, end := detachContext(r)
	defer end()
	var reply *Reply
	ran, differs := false, false
	opts = append(opts, rc.cfg.Recoveries...)
	if rc.cfg.Lease > 0 {
		opts = append(opts, warifu.WithLease(rc.cfg.Lease))
	}
	backend := rc.cfg.Webhook.backendFor(r, rc.backend, &event.ID)
	result, err := doRelaxed(ctx, backend, *event, &differs, func(ctx context.Context, g warifu.Grant) (_ warifu.Completion, err error) {
		if !ran && !begin() {
			return warifu.Completion{}, warifu.Retryable(context.Cause(r.Context()))
		}
		ran = true
		d.Grant = g
		reply, err = rc.handle(ctx, d)
		return completionOf(reply, differs), err
	}, opts)
	// differs means that the body is not that of the first try. See metaBodyVaries.
	if differs && result.Replayed && result.Metadata[metaBodyVaries] == "" {
		result, err = warifu.Result{}, warifu.ErrMismatch
	}
	w.Header().Set(headerEventID, event.ID)
	switch {
	case result.Replayed:
		replayStored(w, d.ID, &result.Stored)
	case result.Accepted:
		accept(w, d.ID, reply)
	case ran:
		rc.fail(w, r, d.ID, event.ID, reply, err)
	default:
		p, _ := problemForError(err)
		rc.reject(w, r, p, d.ID, event.ID, err)
	}
}

// serveWithoutID runs the handler without a claim.
func (rc *Receiver) serveWithoutID(w http.ResponseWriter, r *http.Request, d *Delivery) {
	ctx, begin, end := detachContext(r)
	defer end()
	if !begin() {
		rc.reject(w, r, &unavailable, "", "", context.Cause(r.Context()))
		return
	}
	d.Grant = warifu.Grant{Consumer: rc.cfg.Consumer, Unprotected: true}
	reply, err := rc.handle(ctx, d)
	if _, rejected := marks.Find[*warifu.RejectedError](err); err != nil && !rejected {
		rc.fail(w, r, "", "", reply, handlerError{err})
		return
	}
	accept(w, "", reply)
}

// handlerError marks an error that the sender must not see.
type handlerError struct{ error }

func (e handlerError) Unwrap() error { return e.error }

// accept responds to a run that succeeded. reply may be nil.
func accept(w http.ResponseWriter, id string, reply *Reply) {
	if reply == nil {
		reply = confirmation(id)
	}
	reply.write(w, warifu.NotOmitted)
}

// fail responds to a run that was not accepted. err may come from the handler's own Warifu calls,
// and so describe another event. reply may be nil.
func (rc *Receiver) fail(w http.ResponseWriter, r *http.Request, id, eventID string, reply *Reply, err error) {
	p := &outcomeUnknown
	if warifu.IsRetryable(err) {
		p = &unavailable
	}
	if reply == nil || reply.succeeded() {
		rc.reject(w, r, p, id, eventID, err)
		return
	}
	rc.endpoint.logRejection(r, p.slug, id, eventID, err)
	reply.write(w, warifu.NotOmitted)
}
