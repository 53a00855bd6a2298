package webhook_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/retention/webhook"
)

// pause is a wait in virtual time.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sendCall is one call of Send.
type sendCall struct {
	id string
	at time.Duration
}

// The dispatcher delivers a batch in rounds, with a backoff between them. Each round tries the
// undelivered messages, and ends early after 3 consecutive failures other than rejections (400).
// After RoundsMax rounds, the dispatcher gives up.

// deliverBatch runs a dispatcher (Courier) in virtual time over one batch of n messages,
// with IDs m0, m1 and so on. It passes send the number of the call, starting at 1.
func deliverBatch(t *testing.T, n int, send func(n int, m webhook.Message) error) (tries []sendCall, out webhook.Outcome, log string, counters webhook.Counters) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		start, text := time.Now(), &bytes.Buffer{}
		c, err := webhook.NewCourier(webhook.CourierConfig{
			Pause: pause, Rand: func() float64 { return 0 }, Logger: slog.New(slog.NewTextHandler(text, nil)),
			Send: func(_ context.Context, m webhook.Message) error {
				tries = append(tries, sendCall{m.ID, time.Since(start)})
				return send(len(tries), m)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- c.Run(ctx) }()
		done := make(chan webhook.Outcome, 1)
		b := webhook.Batch{Done: func(o webhook.Outcome) { done <- o }}
		for i := range n {
			b.Messages = append(b.Messages, webhook.Message{ID: fmt.Sprint("m", i), Body: []byte("{}")})
		}
		if !c.Offer(b) {
			t.Error("Offer to an empty queue = false, want true")
		}
		out = <-done
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		log, counters = text.String(), c.Counters()
	})
	return tries, out, log, counters
}

func TestFailedSendIsRetriedWithTheSameIDAndBackoff(t *testing.T) {
	t.Parallel()
	tries, out, log, counters := deliverBatch(t, 1, func(n int, _ webhook.Message) error {
		if n < 4 {
			return &webhook.FailureError{Status: 503}
		}
		return nil
	})
	// The backoff doubles: 2 s, 4 s and 8 s.
	want := []sendCall{{"m0", 0}, {"m0", 2 * time.Second}, {"m0", 6 * time.Second}, {"m0", 14 * time.Second}}
	if fmt.Sprint(tries) != fmt.Sprint(want) {
		t.Errorf("tries = %v, want %v", tries, want)
	}
	if out.Delivered != 1 || out.Failed != 0 || (counters != webhook.Counters{Delivered: 1, Failures: 3}) {
		t.Errorf("outcome = %+v, counters = %+v; want 1 delivery after 3 failures", out, counters)
	}
	if strings.Count(log, "delivery failed") != 1 || strings.Count(log, "delivery recovered") != 1 {
		t.Errorf("want one failure line and one recovery line in the log, got:\n%s", log)
	}
}

func TestUnreachableReceiverIsGivenUpAfterFewTries(t *testing.T) {
	t.Parallel()
	unreachable := errors.New("nobody listens")
	tries, out, _, counters := deliverBatch(t, 50, func(int, webhook.Message) error { return unreachable })
	if out.Failed != 50 || !errors.Is(out.Err, unreachable) || counters.GivenUp != 50 || counters.Waiting != 0 {
		t.Errorf("outcome = %+v, counters = %+v; want all 50 given up with the send error", out, counters)
	}
	last := tries[len(tries)-1].at
	if len(tries) > 3*webhook.RoundsMax || last < 15*time.Minute || last > 40*time.Minute {
		t.Errorf("%d tries, the last after %v; want at most 3 per round, ending after 15 to 40 minutes", len(tries), last)
	}
}

func TestRejectedMessageDoesNotDelayTheOthers(t *testing.T) {
	t.Parallel()
	tries, out, _, _ := deliverBatch(t, 9, func(_ int, m webhook.Message) error {
		if m.ID == "m4" {
			return &webhook.FailureError{Status: 400}
		}
		return nil
	})
	if out.Delivered != 8 || out.Failed != 1 || tries[8].at != 0 || len(tries) != 8+webhook.RoundsMax {
		t.Errorf("outcome = %+v in %d tries, want 8 delivered at once and 1 failed after RoundsMax tries", out, len(tries))
	}
}

func TestRejectionsAtTheStartOfABatchDoNotBlockTheRest(t *testing.T) {
	t.Parallel()
	_, out, _, _ := deliverBatch(t, 30, func(_ int, m webhook.Message) error {
		if len(m.ID) == 2 { // m0 to m9
			return &webhook.FailureError{Status: 400}
		}
		return nil
	})
	if out.Delivered != 20 || out.Failed != 10 {
		t.Errorf("outcome = %+v, want 20 delivered and 10 failed", out)
	}
}

func TestRetryWaitsForRetryAfter(t *testing.T) {
	t.Parallel()
	tries, _, _, _ := deliverBatch(t, 1, func(n int, _ webhook.Message) error {
		if n == 1 {
			return &webhook.FailureError{Status: 429, RetryAfter: time.Minute}
		}
		return nil
	})
	if len(tries) != 2 || tries[1].at != time.Minute {
		t.Errorf("tries = %v, want a second and last try after 1m", tries)
	}
}

func TestOfferToAFullQueueFailsWithoutBlocking(t *testing.T) {
	t.Parallel()
	c, err := webhook.NewCourier(webhook.CourierConfig{Pause: pause, Send: func(context.Context, webhook.Message) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	b := webhook.Batch{Messages: make([]webhook.Message, 2)}
	for range webhook.QueueMax {
		if !c.Offer(b) {
			t.Fatal("Offer failed before the queue held QueueMax batches")
		}
	}
	if c.Offer(b) || c.Counters().Waiting != 2*webhook.QueueMax {
		t.Errorf("counters = %+v, want the extra batch rejected and 2*QueueMax messages waiting", c.Counters())
	}
}

func TestCancelDuringBackoffStopsRunWithoutAnOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, err := webhook.NewCourier(webhook.CourierConfig{Pause: pause, Send: func(context.Context, webhook.Message) error { return errors.New("away") }})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- c.Run(ctx) }()
		c.Offer(webhook.Batch{Messages: make([]webhook.Message, 1), Done: func(webhook.Outcome) { t.Error("Done was called for an undelivered batch") }})
		synctest.Wait()
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestRejectedMessagesDoNotEndTheRound(t *testing.T) {
	t.Parallel()
	tries, out, _, _ := deliverBatch(t, 100, func(_ int, m webhook.Message) error {
		if m.ID != "m99" {
			return &webhook.FailureError{Status: 400}
		}
		return nil
	})
	if out.Delivered != 1 || tries[99] != (sendCall{"m99", 0}) {
		t.Errorf("outcome = %+v in %d tries, want m99 delivered in the first round", out, len(tries))
	}
}

// A group, such as a tenant, has one request in flight. All groups together have at most 16.
func TestConcurrentRequestsAreBounded(t *testing.T) {
	t.Parallel()
	for groups, want := range map[int64]int{1: 1, 3: 3, 50: 16} {
		synctest.Test(t, func(t *testing.T) {
			started := make(chan struct{}, webhook.QueueMax)
			c, err := webhook.NewCourier(webhook.CourierConfig{Pause: pause, Send: func(ctx context.Context, _ webhook.Message) error {
				started <- struct{}{}
				return pause(ctx, time.Second)
			}})
			if err != nil {
				t.Fatal(err)
			}
			go func() { _ = c.Run(t.Context()) }() // synctest waits for it
			for i := range int64(webhook.QueueMax) {
				c.Offer(webhook.Batch{Messages: []webhook.Message{{Group: i % groups}}})
			}
			if synctest.Wait(); len(started) != want {
				t.Errorf("%d groups: %d requests, want %d", groups, len(started), want)
			}
			if c.Offer(webhook.Batch{}) {
				t.Error("batches in delivery do not count towards QueueMax")
			}
		})
	}
}
