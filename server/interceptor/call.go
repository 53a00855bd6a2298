// Package interceptor contains the middleware around every RPC. Interceptors run before the request
// body is read, so an unauthenticated call costs no decoding.
//
// Chain them in this order, outermost first: RequestID, Log, Meter.Intercept, Recover,
// Authenticate, Fresh, Quota, Limit, Deadline, ResolveAliases.
package interceptor

import (
	"context"
	"time"

	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
)

// Method holds the access rules and priority of a procedure.
type Method struct {
	// Name is the label in metrics and logs, such as "Claim".
	Name string
	// Scope is the scope that the API key needs. 0 admits any valid key.
	Scope tenant.Scope
	// OrPlatform also admits a platform admin key that lacks Scope.
	OrPlatform bool
	// Tenant requires a tenant's API key, and rejects platform admin keys.
	Tenant bool
	// Waits marks a method that can long-poll. Calls that may wait (see Call.Park) have a separate
	// latency histogram.
	Waits bool
	// Batch marks a method whose items can fail while the call succeeds. See Meter.ItemFailed.
	Batch bool
	// Class is the priority under overload. The zero value is shed first. Suspended tenants cannot
	// call methods of class overload.Claim.
	Class overload.Class
}

// Methods is keyed by procedure, such as "/warifu.v1.ClaimService/Claim". Unlisted procedures are
// rejected, so an omission cannot expose one. Do not modify it after use.
type Methods map[string]*Method

// Call is the state of one RPC, and the context that handlers receive. Only the goroutine that
// serves the RPC may modify it.
type Call struct {
	context.Context //nolint:containedctx // Call implements context.Context

	Began     time.Time
	RequestID string
	Method    *Method
	Principal *tenant.Principal // nil until authenticated

	consumer, eventID string
	items             int
	parked            bool // Park was called
	slot              slotStream
	tenantSlot        quota.Slot
}

type callKey struct{}

// Value implements context.Context, and lets CallFrom find the Call.
func (c *Call) Value(key any) any {
	if key == (callKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// CallFrom returns the call that ctx belongs to, or nil outside of one.
func CallFrom(ctx context.Context) *Call {
	call, _ := ctx.Value(callKey{}).(*Call)
	return call
}

// About records the call's event for the log, which shows only a keyed hash of the ID. It also
// marks the call as using the store. The server's concurrency limiter adapts its limit to the
// latency of such calls.
func (c *Call) About(consumer, eventID string) {
	c.consumer, c.eventID = consumer, eventID
	c.slot.usedStore = true
}

// Items records the batch size, and marks the call as using the store.
func (c *Call) Items(n int) {
	c.items = n
	c.slot.usedStore = true
}

// Unanswered records a store failure in a call that still succeeds, such as a batch with a failed
// item. The limiter does not count its latency as a normal sample.
func (c *Call) Unanswered() { c.slot.storeFailed = true }

// Park marks the start of a long poll (it is unrelated to parking a message), and releases the
// call's share of all concurrency limits. Long polls are limited separately, and must neither block
// claims nor count as store latency.
func (c *Call) Park() {
	c.parked = true
	c.slot.ticket.Park()
	c.tenantSlot.Leave()
}

// Parked reports whether Park was called.
func (c *Call) Parked() bool { return c.parked }

// Contended tells the limiter to ignore this call's duration and error. Waiting
// for a locked row says nothing about the store's capacity, and must not lower
// the limit that all tenants share.
func (c *Call) Contended() { c.slot.usedStore = false }
