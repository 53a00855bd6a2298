package doubt_test

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
)

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// The lease monitor sends a webhook message for each lease that expires under the HOLD policy. It
// queues the messages in outbox rows, which tenants share. The receiver fails every message of
// tenant 1, for long enough to exhaust that tenant's outbox. Tenant 2's must arrive without delay.
func TestFailingTenantDelaysNoOther(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(context.Context) error{
		"400": func(context.Context) error { return &webhook.FailureError{Status: 400} },
		"500": func(context.Context) error { return &webhook.FailureError{Status: 500} },
		"429": func(context.Context) error { return &webhook.FailureError{Status: 429, RetryAfter: time.Minute} },
		"timeout": func(ctx context.Context) error {
			_ = sleep(ctx, webhook.AttemptTimeout)
			return context.DeadlineExceeded
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var sent, delivered atomic.Int64
				courier, err := webhook.NewCourier(webhook.CourierConfig{Pause: sleep, Send: func(ctx context.Context, m webhook.Message) error {
					if bytes.Contains(m.Body, []byte("team-1")) {
						return fail(ctx)
					}
					delivered.Add(1)
					return nil
				}})
				if err != nil {
					t.Fatal(err)
				}
				var running sync.WaitGroup
				running.Go(func() { _ = courier.Run(t.Context()) })
				t.Cleanup(running.Wait)

				w := newFixture(t)
				m := w.runMonitor(t, 50, func(c *doubt.Config) {
					pause := c.Pause
					c.Courier = courier
					// After each poll, check that tenant 2 has all its messages. Then give both tenants six
					// more leases, which expire by the next poll.
					c.Pause = func(ctx context.Context, d time.Duration) error {
						if synctest.Wait(); delivered.Load() != sent.Load() {
							t.Fatalf("%d of tenant 2's %d messages were delivered", delivered.Load(), sent.Load())
						}
						for range 6 {
							failing := request(fmt.Sprint("e", sent.Add(1)), holdPolicy)
							failing.Lease = d
							healthy := failing
							healthy.Key.Tenant = 2
							w.claim(t, failing, healthy)
						}
						return pause(ctx, d)
					}
				})
				// Untold counts the dropped messages.
				if m.Counters().Untold == 0 {
					t.Error("no message of tenant 1 was dropped, so its outbox never filled up")
				}
			})
		})
	}
}
