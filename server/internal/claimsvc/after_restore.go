package claimsvc

import (
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/storage/claim"
)

// rejectAfterRestore replaces a TOO_OLD decision with a retryable error if it was caused by a
// restore from backup and not by the event's age. There are two cases. Either withholdGrants
// blocked the claim, or the claim has no event time and no operator has yet accepted the restore's
// data loss. Neither is a store outage, so these errors never make a consumer fail open.
func rejectAfterRestore(rs []claim.Request, answers []arbiter.Answered) {
	for i := range answers {
		switch {
		case answers[i].Err != nil || answers[i].Decision != claim.TooOld:
		case rs[i].Restored == claim.Never:
			answers[i] = arbiter.Answered{Err: apierr.ErrRestoredBehind}
		case rs[i].EventTime == 0:
			answers[i] = arbiter.Answered{Err: apierr.ErrRestored}
		}
	}
}

// withholdGrants alters the requests so that they get TOO_OLD instead of a grant, if the restored
// store's clock was behind the server's. Fencing tokens derive from the store's clock, so new ones
// could be smaller than those issued before the restore.
func (s *Service) withholdGrants(rs []claim.Request) {
	if !s.cfg.Directory.Table().Restored().ClockBehind {
		return
	}
	for i := range rs {
		rs[i].InsertBefore, rs[i].Restored = 0, claim.Never
	}
}
