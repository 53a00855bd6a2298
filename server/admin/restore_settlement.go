package admin

import (
	"context"
	"fmt"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// An operator settles a restore mark by accepting the loss, or by withdrawing the mark.

var (
	errNoMark      = fault.New(warifuv1.Reason_REASON_PRECONDITION, "no restore is marked, so there is nothing to accept or withdraw")
	errClockBehind = fault.New(warifuv1.Reason_REASON_PRECONDITION, noteClockBehind+"; correct the clocks first")
	errNoPrevious  = fault.New(warifuv1.Reason_REASON_PRECONDITION,
		"the mark does not record the one that it replaced, so it cannot be withdrawn; accept it with a short skew instead")
)

// AcceptRestore settles the mark. Doing so twice has no effect, except that it can change the skew.
func (s *platformService) AcceptRestore(ctx context.Context, m *warifuv1.AcceptRestoreRequest) (*warifuv1.AcceptRestoreResponse, error) {
	withdraw, action := m.GetWithdraw() != nil, "restore.accept"
	if err := validateSettlement(m); err != nil {
		return nil, err
	}
	if withdraw {
		m, action = &warifuv1.AcceptRestoreRequest{Change: m.GetWithdraw(), Withdraw: m.GetWithdraw()}, "restore.withdraw"
	}
	if err := validateChange(m.GetChange(), true); err != nil {
		return nil, err
	}
	actor, marks, err := s.readMarks(ctx)
	switch {
	case err != nil:
		return nil, err
	case marks.Mark == nil:
		return nil, errNoMark
	case marks.Change == actor.changeID(m) || isSettled(marks.Mark, m):
		return settlement(restoreMessage(marks.Mark, marks.Version)), nil
	}
	leases, err := s.cfg.Registry.Leases(ctx)
	if err != nil {
		return nil, readFault(err)
	}
	if tenant.ClockBehind(leases.Now, claim.FromTime(actor.call.Began)) {
		return nil, errClockBehind
	}
	var next *tenant.RestoreMark
	if !withdraw {
		next = accepted(*marks.Mark, m, actor.call.Actor(), leases.Now)
	} else if next = marks.Mark.Withdraw(actor.call.Actor(), m.GetChange().GetReason(), leases.Now); next == nil {
		return nil, errNoPrevious
	}
	restore, err := s.replaceMark(ctx, actor, action, m, marks, next)
	res := settlement(restore)
	if withdraw && marks.Mark.Confirmed {
		res.Consequence.Notes = append(res.Consequence.Notes, "a server has confirmed that commits were lost, so withdrawing this mark can repeat effects")
	}
	return res, err
}

func validateSettlement(m *warifuv1.AcceptRestoreRequest) error {
	switch skew := m.GetSkew(); {
	case m.GetWithdraw() != nil && (m.GetChange() != nil || skew != nil):
		return fault.Invalid("withdraw", "unset if change or skew is set")
	case skew != nil && (!skew.IsValid() || skew.AsDuration() < 0 || skew.AsDuration() > claim.SkewMax):
		return fault.Invalid("skew", "0-"+claim.SkewMax.String())
	}
	return nil
}

// isSettled reports whether the request would change nothing.
func isSettled(mark *tenant.RestoreMark, m *warifuv1.AcceptRestoreRequest) bool {
	switch {
	case mark.Accepted == 0:
		return false
	case mark.Withdrawn != nil:
		return true
	}
	return m.GetWithdraw() == nil && (m.GetSkew() == nil || mark.SkewCut == claim.SkewMax-m.GetSkew().AsDuration())
}

func accepted(mark tenant.RestoreMark, m *warifuv1.AcceptRestoreRequest, actor string, now claim.Time) *tenant.RestoreMark {
	if mark.ClockBehind { // the mark was dated by that clock, so it is too early
		mark.At, mark.ClockBehind = max(mark.At, now), false
	}
	if m.GetSkew() != nil {
		mark.SkewCut = claim.SkewMax - m.GetSkew().AsDuration()
	}
	mark.Accepted, mark.AcceptedBy, mark.AcceptReason, mark.Withdrawn = now, actor, m.GetChange().GetReason(), nil
	return &mark
}

// settlement returns the response for the mark that a request leaves.
func settlement(r *warifuv1.Restore) *warifuv1.AcceptRestoreResponse {
	at, skew := r.GetAt().AsTime().Format(time.RFC3339), "the skew allowance"
	if r.GetSkew() != nil {
		skew = r.GetSkew().AsDuration().String()
	}
	var notes []string
	switch r.GetState() {
	case warifuv1.RestoreState_RESTORE_STATE_WITHDRAWN:
		notes = []string{"the events that waited for the mark are granted; any whose record was lost after all will run again"}
	case warifuv1.RestoreState_RESTORE_STATE_OPEN:
		notes = []string{"the earlier mark up to " + at + " applies again, and is still open; accept or withdraw it too"}
	case warifuv1.RestoreState_RESTORE_STATE_ACCEPTED:
		notes = []string{
			fmt.Sprintf("events processed between the backup and %s lost their records and will run again if claimed without event_time", at),
			fmt.Sprintf("claims with an event_time up to that time plus %s are TOO_OLD, even for new events; check the dead letters", skew),
		}
	case warifuv1.RestoreState_RESTORE_STATE_UNSPECIFIED:
	}
	return &warifuv1.AcceptRestoreResponse{Restore: r, Consequence: &warifuv1.Consequence{Notes: notes}}
}
