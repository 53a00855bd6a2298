package claimsvc

import (
	"context"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// failedClaim holds everything that the decision to fail open depends on.
type failedClaim struct {
	err          error
	policy       tenant.OnUnavailable
	clientClosed bool // the request asked for FAIL_CLOSED
	callerGone   bool
}

// failsOpen reports whether a failed claim becomes UNPROTECTED. The store must be unavailable and
// must not have shown a record for the key. Package apierr derives IsOutage and the client's error
// from one table, so the SDKs and the server agree on what an outage is.
func failsOpen(c failedClaim) bool {
	return apierr.IsOutage(c.err) && c.policy == tenant.FailOpen && !c.clientClosed && !c.callerGone
}

// trackingReader reads records ahead of a claim. It adds the keys that exist to callState.seen, so
// that their claims cannot fail open.
type trackingReader struct {
	arbiter *arbiter.Arbiter
	state   *callState
}

// Lookup implements quota.Reader.
func (p trackingReader) Lookup(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	found, err := p.arbiter.Lookup(ctx, keys)
	for i := range found {
		if found[i].Err != nil {
			apierr.NoteFailure(interceptor.CallFrom(ctx), found[i].Err)
		}
		if found[i].Record.State == claim.Absent {
			continue
		}
		if p.state.seen == nil {
			p.state.seen = map[claim.Key]bool{}
		}
		p.state.seen[keys[i]] = true
	}
	return found, err
}
