package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storetime"
)

var (
	errNoClock        = fault.New(warifuv1.Reason_REASON_PRECONDITION, "this server's store does not detect clock jumps")
	errClockDirection = fault.New(warifuv1.Reason_REASON_PRECONDITION, storetime.ErrDirection.Error())
)

// clockService implements ClockService. When the store's clock jumps, store time does not jump with
// it. This service shows an operator the difference, and lets them accept the clock's new time.
type clockService struct{ *Admin }

// GetClock compares store time with the store's clock.
func (s *clockService) GetClock(ctx context.Context, _ *warifuv1.GetClockRequest) (*warifuv1.GetClockResponse, error) {
	at, err := s.read(ctx)
	return &warifuv1.GetClockResponse{Clock: clockMessage(at)}, err
}

// ConfirmClock moves store time forward to the clock.
func (s *clockService) ConfirmClock(ctx context.Context, m *warifuv1.ConfirmClockRequest) (*warifuv1.ConfirmClockResponse, error) {
	before, after, err := s.setStoreTime(ctx, m, false)
	return &warifuv1.ConfirmClockResponse{Clock: clockMessage(after), Consequence: clockConsequence(before)}, err
}

// RepairClock moves store time back to the clock.
func (s *clockService) RepairClock(ctx context.Context, m *warifuv1.RepairClockRequest) (*warifuv1.RepairClockResponse, error) {
	before, after, err := s.setStoreTime(ctx, m, true)
	return &warifuv1.RepairClockResponse{Clock: clockMessage(after), Consequence: clockConsequence(before)}, err
}

func (s *clockService) read(ctx context.Context) (storetime.Reading, error) {
	if s.cfg.StoreTime == nil {
		return storetime.Reading{}, errNoClock
	}
	at, err := s.cfg.StoreTime.ReadTime(ctx)
	if err != nil {
		return at, readFault(err)
	}
	return at, nil
}

// setStoreTime sets store time to the clock. The audit entry is written first, so that
// a failure cannot leave a change without one.
func (s *clockService) setStoreTime(ctx context.Context, m changeRequest, back bool) (before, after storetime.Reading, err error) {
	c := m.GetChange()
	if err = cmp.Or(validateChange(c, false), checkVersion(c, 0)); err != nil {
		return before, before, err
	}
	actor, err := s.resolveCaller(ctx, "")
	if err == nil {
		before, err = s.read(ctx)
	}
	if before.Suspect() && back != (before.Offset < 0) {
		err = errClockDirection
	}
	if err != nil || c.GetDryRun() {
		return before, before, err
	}
	action, set := "clock.confirm", s.cfg.StoreTime.ConfirmTime
	if back {
		action, set = "clock.repair", s.cfg.StoreTime.RepairTime
	}
	if before.Suspect() {
		err = s.apply(ctx, registry.Change{ID: actor.changeID(m), Audit: []registry.AuditEntry{actor.auditEntry(action, "clock", c, clockMessage(before), nil)}})
	}
	if err == nil {
		err = set(ctx) // even if both times already agree, to finish an interrupted repair
	}
	switch {
	case errors.Is(err, storetime.ErrDirection):
		return before, before, errClockDirection
	case err != nil:
		return before, before, errUnknown.WithCause(err)
	}
	after, err = afterCommit(s.read(ctx))
	return before, after, err
}

func clockMessage(at storetime.Reading) *warifuv1.Clock {
	state := warifuv1.ClockState_CLOCK_STATE_TRUSTED
	switch {
	case at.Offset > 0:
		state = warifuv1.ClockState_CLOCK_STATE_AHEAD
	case at.Offset < 0:
		state = warifuv1.ClockState_CLOCK_STATE_BEHIND
	}
	return &warifuv1.Clock{State: state, StoreTime: optionalTimestamp(at.Now), ClockTime: optionalTimestamp(at.Now.Add(at.Offset))}
}

func clockConsequence(at storetime.Reading) *warifuv1.Consequence {
	move := fmt.Sprintf("by %s, to %s", window.Text(at.Offset.Abs().Round(time.Second)), at.Now.Add(at.Offset).Std().Format(time.RFC3339))
	notes := []string{"the clock is trusted, so store time does not change"}
	switch {
	case at.Offset > 0:
		notes = []string{"store time moves forward " + move, "leases and records from before the jump age by that much, and may expire"}
	case at.Offset < 0:
		notes = []string{
			"store time moves back " + move, "all stored records are kept, and fencing tokens keep increasing",
			"events whose records were swept under the wrong time can run again; see docs/runbooks/clock.md",
		}
	}
	return &warifuv1.Consequence{Notes: notes}
}
