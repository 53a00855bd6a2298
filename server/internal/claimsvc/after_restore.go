package claimsvc

import (
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/storage/claim"
)

// rejectAfterRestore replaces a TOO_OLD decision with a retryable error if it was caused by a
// restore from backup and not by the event's age. Either withholdGrants blocked the claim, or no
// operator has yet accepted the loss, and the mark is provisional or the claim has no event time. None
// of these is a store outage, so these errors never make a consumer fail open.
func rejectAfterRestore(rs []claim.Request, answers []arbiter.Answered) {
	for i := range answers {
		switch {
		case answers[i].Err != nil || answers[i].Decision != claim.TooOld:
		case rs[i].Restored == claim.Never:
			answers[i] = arbiter.Answered{Err: apierr.ErrRestoredBehind}
		case rs[i].Provisional:
			answers[i] = arbiter.Answered{Err: apierr.ErrRestoreProvisional}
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
