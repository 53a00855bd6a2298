package window_test

import (
	"cmp"
	"math/big"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/warifu/warifu/retention/window"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/storage/claim"
)

// The redelivery window is how long after its first delivery an event can arrive again. window.Of
// computes it from the settings of the upstream (a broker or webhook sender), as a sum of named terms.

// FuzzOf builds valid and invalid settings for every upstream from the same numbers.
// Of must either reject a named setting or return a window that is within the bounds,
// equals the exact sum of its terms, and is at least as long as each term.
func FuzzOf(f *testing.F) {
	const most = int64(1) << 62
	f.Add(int64(0), int64(0), int64(0), int64(0), int64(0), 0, 0, 2.0, byte(0))
	f.Add(int64(30*time.Second), int64(4*day), int64(14*day), int64(time.Hour), int64(time.Minute), 5, 1, 2.0, byte(3))
	f.Add(int64(400*day), int64(400*day), int64(400*day), int64(400*day), int64(400*day), 1_000_000, 1000, 1000.0, byte(7))
	f.Add(most, most, most, most, most, int(most), int(most), 1e300, byte(255))
	f.Add(-most, -most, int64(1), int64(1), int64(1), -1, -1, -1.0, byte(2))
	f.Fuzz(func(t *testing.T, a, b, c, d, e int64, n, m int, factor float64, flags byte) {
		flagSet := func(bit int) bool { return flags&(1<<bit) != 0 }
		if flagSet(3) { // mostly valid
			a, b, c, d, e = a%int64(20*day), b%int64(20*day), c%int64(20*day), d%int64(20*day), e%int64(20*day)
			n, m = n%200, m%200
		}
		da, db, dc, dd, de := time.Duration(a), time.Duration(b), time.Duration(c), time.Duration(d), time.Duration(e)
		list := []time.Duration{da, dd, de}[:int(flags>>4)%4]
		for _, s := range []window.Settings{
			window.SQS{VisibilityTimeout: da, MessageRetention: db, DLQRetention: dc, LongestWait: dd, MaxReceives: n, Redrives: m, FIFO: flagSet(0)},
			window.RabbitMQ{Classic: flagSet(0), NoDeliveryLimit: flagSet(1), DeliveryLimit: n, ConsumerTimeout: da, MessageTTL: db, QueueTTL: dc, LongestWait: dd, DeadLetterTTLs: list, Cycles: m},
			window.Kafka{Retention: da, Segment: db, Compacted: flagSet(0), OffsetReset: window.OffsetReset(flags >> 1 % 4), LagMax: dc, MaxPollInterval: dd, ReplayHorizon: de},
			window.NATS{AckWait: da, MaxDeliver: n, BackOff: list, NakDelayMax: db, MaxAge: dc, LongestWait: dd, Recreated: flagSet(0)},
			window.Webhook{Delays: list, Initial: da, Factor: factor, DelayMax: db, Attempts: n, AttemptTimeout: dc, Resend: dd},
			window.Webhook{Delays: list, AttemptTimeout: dc, Resend: dd},
			window.Explicit(da),
		} {
			w, err := window.Of(s)
			if err != nil {
				if len(rejectedSettings(t, err)) == 0 || w.Total != 0 {
					t.Fatalf("%+v: error %v with a window of %v, want a rejected setting and no window", s, err, w.Total)
				}
				continue
			}
			checkWindowInvariants(t, s, &w)
		}
	})
}

func checkWindowInvariants(t *testing.T, s window.Settings, w *window.Window) {
	t.Helper()
	exact := new(big.Int)
	for _, term := range w.Terms {
		if term.Value < 0 {
			t.Fatalf("%+v: %+v is negative", s, term)
		}
		if !term.Counted {
			continue
		}
		exact.Add(exact, big.NewInt(int64(term.Value)))
		if term.Value > w.Total {
			t.Fatalf("%+v: %+v is longer than the window, %v", s, term, w.Total)
		}
	}
	if exact.Cmp(big.NewInt(int64(w.Total))) != 0 {
		t.Fatalf("%+v: the terms come to %v, the window is %v", s, exact, w.Total)
	}
	if w.Total < claim.WindowMin || w.Total > claim.WindowMax || w.Upstream == "" {
		t.Fatalf("%+v: %+v is out of bounds", s, w)
	}
	r, err := window.Retain(w.Total, 0)
	if err != nil || r.Value < w.Total || r.Skew > (r.Value-w.Total)/2 {
		t.Fatalf("%+v: Retain = %+v, %v; want at least the window plus twice the skew allowance", s, r, err)
	}
}

// The tests below simulate a broker's deliveries of one message, and draw every delay
// that the settings leave open. No claim may come later than the computed window.
// The simulations do not use the window formulas.

func drawDuration(t *rapid.T, name string, least, most time.Duration) time.Duration {
	// Half of the draws are the maximum, because only the longest delays reach the bound.
	return time.Duration(rapid.OneOf(rapid.Just(int64(most)), rapid.Int64Range(int64(least), int64(most))).Draw(t, name))
}

// checkWithinWindow fails if the last claim came later than the window that Of computes for s.
func checkWithinWindow(t *rapid.T, s window.Settings, last time.Duration) {
	w, err := window.Of(s)
	if err != nil {
		t.Fatalf("%+v: %v", s, err)
	}
	if last > w.Total {
		t.Fatalf("%+v: claimed %v after the first delivery; the window is %v", s, last, w.Total)
	}
}

// The queue expires a message by its send time. The consumer claims at any moment of
// the visibility timeout. An operator redrives at any moment of the dead-letter retention.
func TestSQSWindowCoversEverySimulatedRedelivery(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := window.SQS{
			VisibilityTimeout: drawDuration(t, "visibility", time.Second, time.Hour), MaxReceives: rapid.IntRange(1, 5).Draw(t, "receives"),
			MessageRetention: drawDuration(t, "retention", time.Minute, 12*time.Hour), FIFO: rapid.Bool().Draw(t, "fifo"),
			DLQRetention: drawDuration(t, "dlq", time.Minute, 12*time.Hour), Redrives: rapid.IntRange(1, 3).Draw(t, "redrives"),
			LongestWait: drawDuration(t, "wait", 0, 2*time.Hour),
		}
		waitMax := s.LongestWait
		if waitMax == 0 {
			waitMax = 12 * time.Hour
		}
		var sent, now, first, last time.Duration
		first = -1
		for redrive := 0; ; redrive++ {
			alive := true
			for range s.MaxReceives {
				now += drawDuration(t, "until received", 0, waitMax)
				if alive = now < sent+s.MessageRetention; !alive {
					break
				}
				if first < 0 {
					first = now
				}
				last = now + drawDuration(t, "until claimed", 0, s.VisibilityTimeout)
				now += s.VisibilityTimeout + drawDuration(t, "retry delay", 0, warifu.NackDelayMax)
			}
			if now += drawDuration(t, "until moved", 0, waitMax); !alive || now >= sent+s.MessageRetention || redrive == s.Redrives {
				break
			}
			if s.FIFO {
				sent = now // moving it there resets the time of sending
			}
			if now >= sent+s.DLQRetention {
				break
			}
			now = drawDuration(t, "moved back", now, sent+s.DLQRetention)
			sent = now
		}
		if first >= 0 {
			checkWithinWindow(t, s, last-first)
		}
	})
}

// Each delivery ends in a delayed nak or an ack timeout, and then waits for the next pull.
func TestNATSWindowCoversEverySimulatedRedelivery(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := window.NATS{
			AckWait: drawDuration(t, "ack wait", time.Second, time.Minute), MaxDeliver: rapid.IntRange(3, 8).Draw(t, "max deliver"),
			NakDelayMax: drawDuration(t, "nak delay", 0, time.Minute), LongestWait: drawDuration(t, "wait", 1, time.Minute),
		}
		for range rapid.IntRange(0, 3).Draw(t, "backoffs") {
			s.BackOff = append(s.BackOff, drawDuration(t, "backoff", time.Second, time.Minute))
		}
		if rapid.Bool().Draw(t, "ages") {
			s.MaxAge = drawDuration(t, "max age", time.Second, 10*time.Minute)
		}
		var now, last time.Duration
		for i := range s.MaxDeliver {
			if s.MaxAge > 0 && now >= s.MaxAge {
				break
			}
			wait := s.AckWait
			if len(s.BackOff) > 0 {
				wait = s.BackOff[min(i, len(s.BackOff)-1)]
			}
			held := drawDuration(t, "held", 0, wait)
			last = now + held
			if rapid.Bool().Draw(t, "nak") {
				now += held + drawDuration(t, "delay", 0, cmp.Or(s.NakDelayMax, warifu.NackDelayMax))
				if len(s.BackOff) > 0 { // as nats-server 2.15 computes it
					now += max(wait-s.BackOff[0], 0)
				}
			} else {
				now += wait
			}
			now += drawDuration(t, "until pulled", 0, s.LongestWait)
		}
		checkWithinWindow(t, s, last)
	})
}

// A message expires only while it is in the queue. A dead letter waits for the TTL of
// every queue on its way back.
func TestRabbitMQWindowCoversEverySimulatedRedelivery(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := window.RabbitMQ{
			DeliveryLimit: rapid.IntRange(1, 4).Draw(t, "limit"), ConsumerTimeout: drawDuration(t, "consumer timeout", time.Second, time.Hour),
			LongestWait: drawDuration(t, "wait", 1, time.Hour), Cycles: rapid.IntRange(0, 3).Draw(t, "cycles"),
		}
		if rapid.Bool().Draw(t, "expires") {
			s.MessageTTL = drawDuration(t, "ttl", 1, 4*time.Hour)
		}
		if s.Cycles > 0 {
			s.DeadLetterTTLs = []time.Duration{drawDuration(t, "hop", 1, time.Hour), drawDuration(t, "hop", 1, time.Hour)}
		}
		var now, last time.Duration
		first := time.Duration(-1)
		for cycle := 0; cycle <= s.Cycles; cycle++ {
			enqueued := now
			for range s.DeliveryLimit + 1 {
				ready := now
				now += drawDuration(t, "until delivered", 0, s.LongestWait)
				if s.MessageTTL > 0 && now >= enqueued+s.MessageTTL {
					now = max(ready, enqueued+s.MessageTTL) // it expires instead
					break
				}
				if first < 0 {
					first = now
				}
				held := drawDuration(t, "held", 0, s.ConsumerTimeout)
				last = now + held
				now += held
			}
			for _, ttl := range s.DeadLetterTTLs {
				now += ttl
			}
		}
		if first >= 0 {
			checkWithinWindow(t, s, last-first)
		}
	})
}
