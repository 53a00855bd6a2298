package server

import (
	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
)

var errRestored = fault.New(warifuv1.Reason_REASON_RESTORED,
	"the store was restored from a backup, and this event may have been handled and lost; nothing was applied: ask again later, or give event_time")

var errRestoredBehind = fault.New(warifuv1.Reason_REASON_RESTORED,
	"the store was restored with a clock that is behind; nothing was applied: an operator must correct the clock and mark the restore again")

// restored says what TOO_OLD means of a claim without event time: that its end may be
// lost, and nobody has accepted a restore yet. It is a refusal, which no failure
// policy opens: the store has answered.
func restored(rs []claim.Request, as []arbiter.Answered) {
	for i := range as {
		switch {
		case as[i].Err != nil || as[i].Decision != claim.TooOld:
		case rs[i].Restored == claim.Never:
			as[i] = arbiter.Answered{Err: errRestoredBehind}
		case rs[i].EventTime == 0:
			as[i] = arbiter.Answered{Err: errRestored}
		}
	}
}

// withholdGrants keeps claims from getting a new fencing token while the restore
// mark says that the store's clock is behind.
func (s *Server) withholdGrants(rs []claim.Request) {
	if !s.directory.Table().Restored().ClockBehind {
		return
	}
	for i := range rs {
		rs[i].InsertBefore, rs[i].Restored = 0, claim.Never
	}
}
