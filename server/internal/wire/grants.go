package server

import (
	"context"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// grants lets a request that breaks the current policy be judged by the grant
// that it belongs to, which may predate that policy. Validation runs once
// without the store and collects the keys that it needs. If there are any,
// Server.readGrants reads them in one call and validation runs again.
type grants struct {
	wanted []claim.Key
	found  map[claim.Key]storage.Found // nil until read
}

// of returns what is stored of key. Until readGrants has run, it is absent.
func (g *grants) of(key claim.Key) storage.Found {
	if g.found == nil {
		g.wanted = append(g.wanted, key)
	}
	return g.found[key]
}

// readGrants reports whether it read records, so that validation must run again.
func (s *Server) readGrants(ctx context.Context, e *edge) bool {
	keys := e.grants.wanted
	if len(keys) == 0 || !e.begun && !s.mayReadForClaims(e, len(keys)) {
		return false
	}
	found, err := preread{s.arbiter.Arbiter, e}.Lookup(ctx, keys)
	e.grants.found = make(map[claim.Key]storage.Found, len(keys))
	for i, key := range keys {
		if err != nil {
			e.grants.found[key] = storage.Found{Err: err}
		} else {
			e.grants.found[key] = found[i]
		}
	}
	return true
}

// mayReadForClaims applies the circuit breaker and the rate limit to reads for
// rejected claims, most of which are not resends.
func (s *Server) mayReadForClaims(e *edge, items int) bool {
	if s.arbiter.breaker.Away() {
		return false
	}
	if s.quotas == nil {
		return true
	}
	limits := s.limits(e.tenant)
	n, _ := s.quotas.TakeItems(e.tenant.ID, &limits, items)
	return n == items
}

// resultLimit is the limit for completing key with a result of the given size:
// the larger of the consumer's and the one stored with the grant.
func (e *edge) resultLimit(key claim.Key, size int) (int32, *fault.Fault) {
	limit := e.consumer.Policy.ResultBytesMax
	if size <= int(limit) || size > claim.ResultBytesMax {
		return limit, nil
	}
	found := e.grants.of(key)
	if found.Err != nil {
		return 0, readFault(found.Err)
	}
	return max(limit, found.Record.Policy.ResultBytesMax), nil
}

// claimOrResend is edge.claim, except that the current policy does not reject
// the resend of a claim whose grant is live or completed.
func (e *edge) claimOrResend(m *warifuv1.ClaimRequest, r *claim.Request, digests *[]claim.Digest) (time.Duration, *fault.Fault) {
	wait, rejected := e.claim(m, r, digests)
	if rejected == nil || m.GetAttemptId() == "" {
		return wait, rejected
	}
	lenient := edge{tenant: e.tenant, principal: e.principal, now: e.now, begun: true}
	if _, f := lenient.key(m.GetConsumer(), m.GetEventId()); f != nil {
		return 0, rejected
	}
	current, loosest := lenient.consumer, *lenient.consumer
	loosest.LeaseMax, loosest.Skew, loosest.Policy.ResultBytesMax = claim.LeaseMax, claim.SkewMax, claim.ResultBytesMax
	loosest.DigestRequired, loosest.EventTimeRequired = false, false
	lenient.consumer = &loosest
	if _, f := lenient.claim(m, r, digests); f != nil {
		return 0, rejected
	}
	found := e.grants.of(r.Key)
	if !repeatsGrant(&found.Record, r, found.Now) {
		return 0, rejected
	}
	r.Policy, r.Lease = found.Record.Policy, min(r.Lease, current.LeaseMax)
	return 0, nil
}

// repeatsGrant reports whether r asks for nothing beyond what rec has granted.
func repeatsGrant(rec *claim.Record, r *claim.Request, now claim.Time) bool {
	fits := r.Record == nil || len(r.Record.Body) <= int(rec.Policy.ResultBytesMax)
	return fits && rec.AttemptID == r.Attempt && (rec.Live(now) || rec.State == claim.Completed)
}
