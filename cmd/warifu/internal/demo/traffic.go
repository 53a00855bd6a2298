package demo

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	ordersMax    = 32 // limit on orders in flight; further ones are dropped
	typoInterval = 20 // one order in this many is sent with a deliberately misspelled consumer name
)

// ordersPerSecond varies between 0.5 and 3.5. The waves last several minutes so
// that they are visible in per-minute charts.
func ordersPerSecond(elapsed time.Duration) float64 {
	wave := func(period time.Duration) float64 {
		return math.Sin(2 * math.Pi * elapsed.Seconds() / period.Seconds())
	}
	return 2 + wave(17*time.Minute) + 0.5*wave(5*time.Minute)
}

// sendOrders starts orders at random intervals until ctx is cancelled.
func (d *Demo) sendOrders(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, ordersMax)
	start := time.Now()
	for n := 0; ; n++ {
		select {
		case slots <- struct{}{}:
			running.Go(func() {
				defer func() { <-slots }()
				d.report(ctx, d.sendOrder(ctx, n))
			})
		default:
		}
		gap := rand.ExpFloat64() / ordersPerSecond(time.Since(start))
		if backoff.Sleep(ctx, time.Duration(gap*float64(time.Second))) != nil {
			return
		}
	}
}

// sendOrder sends the demo's nth order, with a random ID to avoid the user's events. It leaves no
// order in doubt, because such records do not expire and would pile up.
func (d *Demo) sendOrder(ctx context.Context, n int) error {
	o := newOrder(fmt.Sprintf("order-%012x", rand.Int64N(1<<48)))
	switch {
	case n%typoInterval == 0 && d.typo != nil:
		return d.typo.succeed(ctx, o, 0)
	case chance(0.004):
		return d.takeover(ctx, o)
	case chance(0.003):
		return d.mismatch(ctx, o)
	case chance(0.002):
		return d.tooOld(ctx, o)
	}
	return d.fulfil(ctx, o, rand.IntN(workers))
}

func (d *Demo) fulfil(ctx context.Context, o order, worker int) error {
	if err := d.inventory.succeed(ctx, o, worker); err != nil {
		return err
	}
	if chance(0.04) {
		return d.payments.record(ctx, o, worker, warifuv1.Outcome_OUTCOME_REJECTED)
	}
	if err := d.payments.record(ctx, o, worker, warifuv1.Outcome_OUTCOME_SUCCEEDED); err != nil {
		return err
	}
	if chance(0.03) {
		if err := d.shipping.release(ctx, o, worker+1); err != nil {
			return err
		}
	}
	// Shipping is slow, so there are usually some active leases.
	if err := d.shipping.process(ctx, o, worker, between(500*time.Millisecond, 3*time.Second), warifuv1.Outcome_OUTCOME_SUCCEEDED); err != nil {
		return err
	}
	switch {
	case chance(0.1):
		return redeliver(ctx, d.inventory, o, 1+rand.IntN(3))
	case chance(0.06):
		return redeliver(ctx, d.shipping, o, 1)
	case chance(0.02):
		return redeliver(ctx, d.payments, o, 1)
	}
	return nil
}

func chance(p float64) bool { return rand.Float64() < p }
