package claimsvc

import (
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/storage/claim"
)

// rejectAfterRestore replaces TOO_OLD with a retryable error if the cause is a restore from backup
// and not the event's age. Either the store's clock is behind, or the claim has no event time and
// no operator has accepted the restore. The store did respond, so these errors never fail open.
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

// withholdGrants prevents new grants after a restore onto a clock that is behind, because their
// fencing tokens could be too small.
func (s *Service) withholdGrants(rs []claim.Request) {
	if !s.cfg.Directory.Table().Restored().ClockBehind {
		return
	}
	for i := range rs {
		rs[i].InsertBefore, rs[i].Restored = 0, claim.Never
	}
}
