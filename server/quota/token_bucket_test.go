package quota

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// Each step refills the bucket up to its time, takes tokens, and then charges some. A new bucket
// is full, with a burst of two seconds of the rate. The debt is at most DebtMax of the rate.
func TestTokenBucketRefillsAtItsRateWithBoundedBurstAndDebt(t *testing.T) {
	t.Parallel()
	type step struct {
		at        time.Duration
		rate      int64 // tokens per second
		take      int64
		charge    int64 // tokens deducted even if that causes debt
		wantTaken int64
		wantWait  time.Duration // until the refused tokens, or else one more, are available
	}
	for name, steps := range map[string][]step{
		"a burst of two seconds, then the rate": {
			{0, 10, 25, 0, 20, 500 * time.Millisecond},
			{99 * time.Millisecond, 10, 1, 0, 0, time.Millisecond},
			{100 * time.Millisecond, 10, 1, 0, 1, 100 * time.Millisecond},
		},
		"idle fills up to the burst and no further": {
			{0, 10, 20, 0, 20, 100 * time.Millisecond},
			{time.Hour, 10, 100, 0, 20, 2 * time.Second},
		},
		"charges go into debt, and are paid before anything is admitted": {
			{0, 10, 0, 50, 0, 3100 * time.Millisecond}, // 50 - 20 tokens of debt and 1 more, at 10 a second
			{3 * time.Second, 10, 1, 0, 0, 100 * time.Millisecond},
			{3100 * time.Millisecond, 10, 1, 0, 1, 100 * time.Millisecond},
		},
		"debt is bounded": {
			{0, 10, 0, 1 << 40, 0, DebtMax + 100*time.Millisecond},
			{0, 10, 0, 1 << 40, 0, DebtMax + 100*time.Millisecond},
			{DebtMax + time.Second, 10, 30, 0, 10, 2 * time.Second},
		},
		"a lower limit holds at the next call": {
			{0, 100, 0, 0, 0, 0},
			{0, 10, 100, 0, 20, 2 * time.Second},
		},
		"a higher limit holds from the next call on, not before": {
			{0, 10, 20, 0, 20, 100 * time.Millisecond},
			{time.Second, 1000, 2000, 0, 10, 1990 * time.Millisecond}, // the past second refilled at the old rate
			{2 * time.Second, 1000, 2000, 0, 1000, time.Second},
		},
		"a higher limit does not apply to the idle time before it": {
			{0, 10, 20, 0, 20, 100 * time.Millisecond},
			{100 * time.Second, 1000, 2000, 0, 1000, time.Second},
		},
		"a lower limit shortens debt": {
			{0, 100, 0, 1 << 40, 0, DebtMax + 10*time.Millisecond},
			{0, 1, 1, 0, 0, DebtMax + time.Second},
		},
		"the largest rate does not overflow": {
			{0, RateMax * 50, 1 << 40, 0, 2 * RateMax, 2 * time.Second},
			{1000 * time.Hour, RateMax, 0, 1 << 60, 0, DebtMax + 10*time.Nanosecond},
			{2000 * time.Hour, RateMax, 1 << 40, 0, 2 * RateMax, 2 * time.Second},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var b bucket
			for i, s := range steps {
				limit := newBucketLimit(s.rate, 1)
				b.refill(s.at, limit)
				if got := b.take(s.take); got != s.wantTaken {
					t.Errorf("step %d: took %d tokens, want %d", i, got, s.wantTaken)
				}
				if s.charge > 0 {
					b.charge(s.charge, limit)
				}
				if wait := b.wait(max(s.take-s.wantTaken, 1), limit); wait != s.wantWait {
					t.Errorf("step %d: wait %v, want %v", i, wait, s.wantWait)
				}
			}
		})
	}
}

func TestItemBurstAllowsOneFullBatchAtAnyRate(t *testing.T) {
	t.Parallel()
	q, clock := newTestQuotas(t)
	l := &Limits{Items: 10}
	if n, after := q.TakeItems(testTenant, l, 500); n != 500 || after != 0 {
		t.Errorf("a full batch: TakeItems = %d, %v, want 500, 0s", n, after)
	}
	if n, after := q.TakeItems(testTenant, l, 3); n != 0 || after != 300*time.Millisecond {
		t.Errorf("empty bucket: TakeItems = %d, %v, want 0, 300ms", n, after)
	}
	clock.now += 200 * time.Millisecond
	if n, after := q.TakeItems(testTenant, l, 3); n != 2 || after != 100*time.Millisecond {
		t.Errorf("200 ms later: TakeItems = %d, %v, want 2, 100ms", n, after)
	}
}

// This holds for every interval, whatever else is charged. Debt stays bounded, and the
// reported wait is exact.
func TestBucketNeverAdmitsMoreThanRateTimesTimePlusBurst(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		rate := rapid.Int64Range(1, 2000).Draw(t, "rate")
		minBurst := rapid.SampledFrom([]int64{1, 500}).Draw(t, "least")
		limit := newBucketLimit(rate, minBurst)
		type event struct {
			at       time.Duration
			admitted int64 // running total, including this event
		}
		events := []event{{}}
		var b bucket
		now, admitted := time.Duration(0), int64(0)
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			now += time.Duration(rapid.Int64Range(0, int64(3*time.Second)).Draw(t, "pause"))
			b.refill(now, limit)
			n := rapid.Int64Range(1, 1000).Draw(t, "n")
			if rapid.Bool().Draw(t, "finishes") {
				b.charge(n, limit)
			} else {
				before := admitted
				admitted += b.take(n)
				for _, e := range events {
					most := limit.burst + rate*int64(now-e.at)
					if got := (admitted - e.admitted) * token; got > most {
						t.Fatalf("%d admitted from %v to %v: more than %d", admitted-e.admitted, e.at, now, most/token)
					}
				}
				events = append(events, event{now, before}, event{now, admitted})
			}
			if b.tokens < -limit.debtMax() || b.tokens > limit.burst {
				t.Fatalf("tokens = %d, want between the maximum debt and the burst", b.tokens)
			}
			later, wait := b, b.wait(1, limit)
			if later.refill(now+wait, limit); later.take(1) != 1 {
				t.Fatalf("no token is available after the reported wait of %v", wait)
			}
			if early := b; wait > 0 {
				if early.refill(now+wait-1, limit); early.take(1) != 0 {
					t.Fatalf("a token is available before the reported wait of %v", wait)
				}
			}
		}
	})
}
