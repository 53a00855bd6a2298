package admin

import (
	"context"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

var (
	errClaimsWait = fault.New(warifuv1.Reason_REASON_PRECONDITION,
		"the consumer still has claims in doubt; resolve or retry them, and this finding closes by itself; to acknowledge it, assign it")
	errNoClaimWaits = fault.New(warifuv1.Reason_REASON_PRECONDITION,
		"the consumer has no claims in doubt; this finding reopens by itself when it has one")
)

// inDoubtPagesMax limits the search for a claim in doubt. A page can be empty without being the last.
const inDoubtPagesMax = 200

// checkInDoubtFinding refuses a state that doubt.Tracker would undo within seconds. It reads the
// claims, because the finding's count may be older than the caller's last resolution. The Tracker
// corrects a change that races with a claim.
func (a *Admin) checkInDoubtFinding(ctx context.Context, f *registry.Finding, to registry.FindingState) error {
	closing := to == registry.FindingResolved
	wasClosed := f.State == registry.FindingResolved
	if f.Kind != doubt.FindingKind || closing == wasClosed || a.cfg.List == nil {
		return nil
	}
	query := storage.List{Tenant: f.Tenant, Consumer: f.Consumer, States: []claim.State{claim.InDoubt}, Limit: 1}
	for range inDoubtPagesMax {
		page, err := a.cfg.List(ctx, query)
		if err != nil {
			return readFault(err)
		}
		waits := len(page.Records) > 0
		switch {
		case waits && closing:
			return errClaimsWait
		case !waits && page.Cursor != nil:
			query.Cursor = page.Cursor
		case !waits && !closing:
			return errNoClaimWaits
		default:
			return nil
		}
	}
	return nil
}
