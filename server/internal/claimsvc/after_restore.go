package claimsvc

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// rebuildsMax bounds how often a call builds a claim again. A second time is needed if the claim
// shares its batch with an outdated one that was still queued.
const rebuildsMax = 3

// needsRebuild reports whether a claim failed only because of an outdated cache, and changed nothing.
func needsRebuild(err error, rebuilds int) bool {
	return rebuilds < rebuildsMax && errors.Is(err, storage.ErrOutdated) && !errors.Is(err, storage.ErrUnknown)
}

// reloadTenant gives the call the current marks and aliases.
func (s *Service) reloadTenant(ctx context.Context, call *interceptor.Call) {
	if s.cfg.Syncer != nil {
		_ = s.cfg.Syncer.RefreshForName(ctx) // after a failure, the store refuses the claim again
	}
	s.updateTenant(call)
}

// isOutdated reports whether a claim's name or policy has changed in this server's cache.
func (s *Service) isOutdated(cs *callState, name string, r *claim.Request) bool {
	t, ok := s.cfg.Directory.Table().TenantByID(cs.Tenant.ID)
	if !ok {
		return false
	}
	policy, _, err := t.Consumer(name)
	return t.StoredName(name) != r.Key.Consumer || err == nil && policy.Version != cs.Policy(r.Key.Consumer).Version
}

// rejectAfterRestore replaces a TOO_OLD decision with a retryable error if it was caused by a
// restore from backup and not by the event's age. Either the store's clock was behind, or no
// operator has yet accepted the loss, and the mark is provisional or the claim has no event time.
func (s *Service) rejectAfterRestore(ctx context.Context, cs *callState, rs []claim.Request, answers []arbiter.Answered) {
	var mayOpen []int
	for i := range answers {
		switch {
		case answers[i].Err != nil || answers[i].Decision != claim.TooOld:
		case rs[i].Restored == claim.Never:
			answers[i] = arbiter.Answered{Err: apierr.ErrRestoredBehind}
		case rs[i].Provisional:
			answers[i] = arbiter.Answered{Err: apierr.ErrRestoreProvisional}
			if cs.Policy(rs[i].Key.Consumer).OnUnavailable == tenant.FailOpen {
				mayOpen = append(mayOpen, i)
			}
		case rs[i].EventTime == 0:
			answers[i] = arbiter.Answered{Err: apierr.ErrRestored}
		}
	}
	if len(mayOpen) > 0 {
		s.findUnrecorded(ctx, cs, rs, answers, mayOpen)
	}
}

// errUnrecorded means that only a provisional mark holds an event back, and the store has no record
// of it. As in an outage, nothing is known of the event, so it may fail open.
var errUnrecorded = fmt.Errorf("the event has no record: %w", apierr.ErrRestoreProvisional)

// findUnrecorded gives errUnrecorded to the claims at those indexes that qualify. An event with
// another attempt's record keeps waiting: reconciliation could not store its run, so each
// redelivery would run it again.
func (s *Service) findUnrecorded(ctx context.Context, cs *callState, rs []claim.Request, answers []arbiter.Answered, indexes []int) {
	keys := make([]claim.Key, len(indexes))
	for n, i := range indexes {
		keys[n] = rs[i].Key
	}
	found, err := s.arbiter.Lookup(ctx, keys)
	if err != nil {
		return // the claims keep their retryable error
	}
	for n, i := range indexes {
		f := &found[n]
		absent := f.Record.State == claim.Absent || f.Record.State == claim.Forgotten || f.Record.Expired(f.Now)
		if f.Err == nil && absent && f.Now < wire.InsertBeforeUnmarked(cs.Policy(keys[n].Consumer), rs[i].EventTime) {
			answers[i].Err = errUnrecorded
		}
	}
}
