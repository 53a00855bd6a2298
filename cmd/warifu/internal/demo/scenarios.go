package demo

import (
	"context"
	"fmt"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// scenarios are the demo's scripted examples. Each runs at startup with a separate shop order.
var scenarios = []struct {
	description string
	play        func(*Demo, context.Context, order) error
}{
	{"a worker crashed, another took over, and duplicates followed", (*Demo).takeover},
	{"delivered four times and processed once", (*Demo).duplicates},
	{"the ID was reused with different content (MISMATCH)", (*Demo).mismatch},
	{"replayed from a week-old dead-letter queue (TOO_OLD)", (*Demo).tooOld},
	{"a payment in doubt, waiting for you to resolve it", (*Demo).inDoubt},
	{"a payment in doubt that an operator resolved", (*Demo).resolved},
}

func (d *Demo) takeover(ctx context.Context, o order) error {
	if err := d.payments.record(ctx, o, 0, warifuv1.Outcome_OUTCOME_SUCCEEDED); err != nil {
		return err
	}
	if _, err := d.inventory.crash(ctx, o, 0); err != nil {
		return err
	}
	if err := d.inventory.succeed(ctx, o, 1); err != nil {
		return err
	}
	if err := d.shipping.succeed(ctx, o, 0); err != nil {
		return err
	}
	return redeliver(ctx, d.inventory, o, 2)
}

func (d *Demo) duplicates(ctx context.Context, o order) error {
	if err := d.inventory.succeed(ctx, o, 0); err != nil {
		return err
	}
	return redeliver(ctx, d.inventory, o, 3)
}

func (d *Demo) mismatch(ctx context.Context, o order) error {
	if err := d.inventory.succeed(ctx, o, 1); err != nil {
		return err
	}
	o.quantity++
	return d.inventory.deliver(ctx, o, 2, warifuv1.Decision_DECISION_MISMATCH)
}

func (d *Demo) tooOld(ctx context.Context, o order) error {
	o.created = o.created.Add(-7 * 24 * time.Hour)
	return d.shipping.deliver(ctx, o, 1, warifuv1.Decision_DECISION_TOO_OLD)
}

func (d *Demo) inDoubt(ctx context.Context, o order) error {
	_, err := d.losePayment(ctx, o)
	return err
}

func (d *Demo) resolved(ctx context.Context, o order) error {
	grant, err := d.losePayment(ctx, o)
	if err != nil {
		return err
	}
	if _, err := warifuv1connect.NewClaimAdminServiceClient(d.operator).ResolveClaim(ctx, &warifuv1.ResolveClaimRequest{
		Consumer: d.payments.consumer, EventId: o.id, ExpectedFence: grant.GetFence(), ExpectedState: warifuv1.State_STATE_IN_DOUBT,
		Resolution: warifuv1.Resolution_RESOLUTION_COMPLETE, Completion: completion(o, warifuv1.Outcome_OUTCOME_SUCCEEDED),
		Reason: "The payment provider's dashboard shows that the charge succeeded",
	}); err != nil {
		return fmt.Errorf("resolve %s: %w", o.id, err)
	}
	return redeliver(ctx, d.payments, o, 1)
}

// losePayment crashes a worker under the HOLD policy, which puts the claim in doubt.
func (d *Demo) losePayment(ctx context.Context, o order) (*warifuv1.Grant, error) {
	if err := d.inventory.succeed(ctx, o, 2); err != nil {
		return nil, err
	}
	grant, err := d.payments.crash(ctx, o, 1)
	if err != nil {
		return nil, err
	}
	return grant, d.payments.deliver(ctx, o, 2, warifuv1.Decision_DECISION_IN_DOUBT)
}

// redeliver sends duplicates of a completed order.
func redeliver(ctx context.Context, s service, o order, times int) error {
	for i := range times {
		if err := backoff.Sleep(ctx, between(100*time.Millisecond, 400*time.Millisecond)); err != nil {
			return err
		}
		if err := s.deliver(ctx, o, i+1, warifuv1.Decision_DECISION_DUPLICATE); err != nil {
			return err
		}
	}
	return nil
}
