package claimsvc

import (
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/storage/claim"
)

// rejectAfterRestore says what TOO_OLD means of a claim without event time: that its end may be
// lost, and nobody has accepted a restore yet. It is a refusal, which no failure
// policy opens: the store has answered.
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

// withholdGrants keeps claims from getting a new fencing token while the restore
// mark says that the store's clock is behind.
func (s *Service) withholdGrants(rs []claim.Request) {
	if !s.cfg.Directory.Table().Restored().ClockBehind {
		return
	}
	for i := range rs {
		rs[i].InsertBefore, rs[i].Restored = 0, claim.Never
	}
}
