package claimadmin

import (
	"context"
	"fmt"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage/claim"
)

// resolveListed applies v to the claims that the request lists, and to no other.
func (s *Service) resolveListed(
	ctx context.Context, actor *wire.Actor, m *warifuv1.ResolveClaimsRequest, v *verb,
) (*warifuv1.ResolveClaimsResponse, error) {
	vs, f := listedVerbs(actor, m, *v)
	if f != nil {
		return nil, f
	}
	n, _, err := s.applyVerbs(ctx, actor, vs, m.GetReason())
	//nolint:gosec // at most bulkMax
	return &warifuv1.ResolveClaimsResponse{Matched: uint32(len(vs)), Changed: uint32(n.done), MovedOn: uint32(n.conflicts)}, err
}

// listedVerbs returns a copy of v for each listed claim. It allows no filter beside the list, so a
// request whose list is lost is invalid.
func listedVerbs(actor *wire.Actor, m *warifuv1.ResolveClaimsRequest, v verb) ([]verb, *fault.Fault) {
	filtered := len(m.GetStates()) > 0 || len(m.GetOutcomes()) > 0 || m.GetEventIdPrefix() != "" || m.GetAgeMin() != nil || m.GetAttemptsMin() != 0
	switch {
	case filtered, m.GetPageToken() != "", m.GetDryRun():
		return nil, fault.Invalid("claims", "empty if a filter, page_token or dry_run is set")
	case len(m.GetClaims()) > bulkMax:
		return nil, fault.Invalid("claims", fmt.Sprintf("at most %d claims", bulkMax))
	}
	check := &wire.Validator{Tenant: actor.Tenant, Principal: actor.Call.Principal, PostGrant: true}
	v.OnlyInDoubt = v.Kind == claim.ResolveComplete
	var vs []verb
	seen := map[claim.Key]bool{}
	for i, c := range m.GetClaims() {
		key, f := check.Key(m.GetConsumer(), c.GetEventId())
		if f != nil {
			return nil, f
		}
		state, known := wire.ParseState(c.GetState())
		if !known || c.GetFence() <= 0 || seen[key] {
			return nil, fault.Invalid(fmt.Sprintf("claims[%d]", i), "a claim as a dry run returned it, listed once")
		}
		seen[key] = true
		v.Key, v.Fence, v.State = key, claim.Fence(c.GetFence()), state
		vs = append(vs, v)
	}
	return vs, nil
}

func claimVersions(vs []verb) []*warifuv1.ClaimVersion {
	out := make([]*warifuv1.ClaimVersion, len(vs))
	for i := range vs {
		out[i] = &warifuv1.ClaimVersion{EventId: vs[i].Key.EventID, Fence: int64(vs[i].Fence), State: wire.State(vs[i].State)}
	}
	return out
}
