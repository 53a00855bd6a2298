package idemhttp

import (
	"encoding/hex"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/hooks"
)

// This file deduplicates webhooks whose handler checks the signature, as a service behind the proxy
// does. Any request may be a forgery until the handler responds with 2xx. A refusal therefore leaves
// nothing in the record, and only a request with the accepted content may read the stored response.

const (
	// metaContentSum is the metadata key of the accepted request's digest.
	metaContentSum = "http-request-sha256"
	// unverifiedWaitDefault outlasts a forgery's refusal, and fits into Twilio's time limit of 15 s.
	unverifiedWaitDefault = 5 * time.Second
)

// webhookHooks has the operations of [Webhook] that only the proxy needs. It reaches them through hooks.Of.
type webhookHooks struct{}

var _ hooks.Provider[webhookHooks] = (*Webhook)(nil)

type provideHooks = hooks.Provide[webhookHooks] //nolint:unused // Webhook embeds it

// Unverified returns a Webhook for a [Middleware] whose handler checks the signature. The backend must
// be a Warifu client. If optional is set, a request without an ID reaches the handler unclaimed.
func (webhookHooks) Unverified(id Extractor, optional bool) *Webhook {
	return &Webhook{name: "unverified", id: id, unverified: true, optional: optional}
}

// matchByID takes the request's content out of its claim, so that a forgery leaves no digest that
// the real delivery would mismatch.
func (x *exchange) matchByID() {
	if n := len(x.event.Digests); n > 0 { // in observe mode, the content may be unusable
		x.contentSum = hex.EncodeToString(x.event.Digests[n-1].Value) // the last ignores the most differences
	}
	x.event.Digests = []warifu.Digest{requestDigest(schemeIDOnly, "", "", nil)}
	if x.previous.ID != "" && x.m.cfg.Previous.Principal == nil { // otherwise the route was not a webhook
		x.previous.Digests = x.event.Digests
	}
}

// checkContent turns the duplicate of an ID that was accepted with other content into a mismatch, which
// the claim could not find. It may be another event, and a success would make the sender drop it.
func (x *exchange) checkContent(result warifu.Result, err error) (warifu.Result, error) {
	if sum := result.Metadata[metaContentSum]; result.Replayed && sum != "" && sum != x.contentSum {
		return warifu.Result{}, warifu.ErrMismatch
	}
	return result, err
}
