package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/claim"
)

// A restore mark refuses events of every consumer, which only the rules for steps allow for. So only a plan
// whose events all have steps gets one. The store loses nothing, so a mark excuses no repeat.

const restoreMarks = 4

var (
	restoreKind      = faultKind{"restore mark", markRestored}
	errMarkWithdrawn = errors.New("the mark is withdrawn")
)

// keepOnlySteps replaces the plan's events.
func (p *plan) keepOnlySteps(r random) {
	p.events = nil
	p.addSteps(r, 4*stepEvents, 4*stepFaults)
	for range restoreMarks {
		p.faults = append(p.faults, plannedFault{r.fork(), &restoreKind, pick(r, p.faults...).at + r.upTo(incidentSpan), r.upTo(faultMemory)})
	}
}

// markRestored sets a mark, and later accepts or withdraws it.
func markRestored(ctx context.Context, f fault) {
	o := f.operator
	defer f.ledger.beginFault(f.kind.name, nil, harmless)()
	o.change(ctx, func(c *warifuv1.Change) error {
		current, _ := o.platform.GetRestore(ctx, &warifuv1.GetRestoreRequest{})
		c.ExpectedVersion = current.GetRestore().GetVersion()
		from := f.ledger.now()
		_, err := o.platform.MarkRestored(ctx, &warifuv1.MarkRestoredRequest{Change: c})
		f.ledger.locked(func() { f.ledger.marks = append(f.ledger.marks, span{from, f.ledger.now()}) })
		return err
	})
	sleep(ctx, f.duration)
	withdraws := f.chance(0.5)
	o.change(ctx, func(c *warifuv1.Change) error {
		current, err := o.platform.GetRestore(ctx, &warifuv1.GetRestoreRequest{})
		if err != nil || current.GetRestore().GetAcceptedAt() != nil {
			return err
		}
		c.ExpectedVersion = current.GetRestore().GetVersion()
		req := &warifuv1.AcceptRestoreRequest{Change: c}
		if withdraws {
			req = &warifuv1.AcceptRestoreRequest{Withdraw: c}
		}
		if _, err = o.platform.AcceptRestore(ctx, req); err == nil && withdraws {
			return errMarkWithdrawn // an earlier mark may be open again
		}
		return err
	})
}

// predatesMark reports whether the event's time puts it before a mark that was set by the given time.
func (l *ledger) predatesMark(h *history, at time.Duration) bool {
	return h.service.eventTimes && slices.ContainsFunc(l.marks, func(m span) bool {
		return m.from <= at && (h.sentAt[0] <= m.to+claim.SkewMax || l.clockStepNear(m))
	})
}
