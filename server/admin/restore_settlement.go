package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/restoremark"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
)

// AcceptRestore settles the mark, by accepting the loss or withdrawing the mark. It fails if there is
// nothing to change, unless the request is a resend.
func (s *platformService) AcceptRestore(ctx context.Context, m *warifuv1.AcceptRestoreRequest) (*warifuv1.AcceptRestoreResponse, error) {
	if err := validateSettlement(m); err != nil {
		return nil, err
	}
	kind, action := restoremark.Accept, "restore.accept"
	if m.GetWithdraw() != nil {
		kind, action = restoremark.Withdraw, "restore.withdraw"
		m = &warifuv1.AcceptRestoreRequest{Change: m.GetWithdraw(), Withdraw: m.GetWithdraw()}
	}
	if err := validateChange(m.GetChange(), true); err != nil {
		return nil, err
	}
	actor, marks, err := s.readMarks(ctx)
	if err != nil {
		return nil, err
	}
	in, err := s.markInput(ctx, actor, kind, m)
	if err != nil {
		return nil, err
	}
	if m.GetSkew() != nil {
		in.Skew = new(m.GetSkew().AsDuration())
	}
	effects, err := restoremark.Step(marks.Mark, in)
	current, settled := restoreMessage(marks.Mark, marks.Version), errors.Is(err, restoremark.ErrSettled)
	switch {
	case marks.Change == actor.markChangeID(m), settled && isResend(m, current):
		return settlement(current), nil
	case settled:
		return nil, settledFault(current)
	case err != nil:
		return nil, fault.New(warifuv1.Reason_REASON_PRECONDITION, err.Error())
	}
	restore, err := s.replaceMark(ctx, actor, action, m, marks, effects.Next)
	res := settlement(restore)
	if kind == restoremark.Withdraw && marks.Mark.Confirmed {
		res.Consequence.Notes = append(res.Consequence.Notes, "a server has confirmed that commits were lost, so withdrawing this mark can repeat effects")
	}
	return res, err
}

// isResend reports whether a request was written before the mark was settled in the way that it asks for.
func isResend(m *warifuv1.AcceptRestoreRequest, current *warifuv1.Restore) bool {
	version := m.GetChange().GetExpectedVersion()
	return 0 < version && version < current.GetVersion() && isWithdrawn(current) == (m.GetWithdraw() != nil)
}

func isWithdrawn(r *warifuv1.Restore) bool {
	return r.GetState() == warifuv1.RestoreState_RESTORE_STATE_WITHDRAWN
}

// settledFault says who settled the mark, so that an operator who lost a response recognizes their own change.
func settledFault(r *warifuv1.Restore) *fault.Fault {
	how := "accepted"
	if isWithdrawn(r) {
		how = "withdrawn"
	}
	return fault.New(warifuv1.Reason_REASON_PRECONDITION, fmt.Sprintf(
		"%v: the last one was %s at %s by %s; nothing was changed; if the store was restored since then, run 'warifu restore mark'",
		restoremark.ErrSettled, how, r.GetAcceptedAt().AsTime().Format(time.RFC3339), r.GetAcceptedBy()))
}

func validateSettlement(m *warifuv1.AcceptRestoreRequest) error {
	switch skew := m.GetSkew(); {
	case m.GetWithdraw() != nil && (m.GetChange() != nil || skew != nil):
		return fault.Invalid("withdraw", "unset if change or skew is set")
	case skew != nil && (!skew.IsValid() || skew.AsDuration() < 0 || skew.AsDuration() > claim.SkewMax):
		return fault.Invalid("skew", "0-"+window.Text(claim.SkewMax))
	}
	return nil
}

// settlement returns the response for the mark that a request leaves.
func settlement(r *warifuv1.Restore) *warifuv1.AcceptRestoreResponse {
	at, skew := r.GetAt().AsTime().Format(time.RFC3339), "the skew allowance"
	if r.GetSkew() != nil {
		skew = window.Text(r.GetSkew().AsDuration())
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
