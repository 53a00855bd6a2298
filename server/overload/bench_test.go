package overload

import (
	"sync/atomic"
	"testing"
)

// counterLimiter is the baseline for the benchmarks: one counter and a reserve,
// without queues or an adaptive limit.
type counterLimiter struct {
	inFlight atomic.Int64
	max      int64
}

func (l *counterLimiter) enter() bool {
	if l.inFlight.Add(1) > l.max-l.max/finishShare {
		l.inFlight.Add(-1)
		return false
	}
	return true
}

// This measures one call through the limiter, including its clock reads,
// and compares it with a bare counter. Calls do not compete for slots.
func BenchmarkAdmit(b *testing.B) {
	b.Run("serial", func(b *testing.B) {
		l, ctx := newTestLimiter(b, 1024), b.Context()
		b.ReportAllocs()
		for b.Loop() {
			admitOnce(ctx, b, l)
		}
	})
	b.Run("parallel", func(b *testing.B) {
		l, ctx := newTestLimiter(b, 1024), b.Context()
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				admitOnce(ctx, b, l)
			}
		})
	})
	b.Run("refused", func(b *testing.B) {
		l := newTestLimiter(b, 1)
		var held, ticket Ticket
		if err := l.Enter(&held, Claim); err != nil {
			b.Fatal(err)
		}
		b.ReportAllocs()
		for b.Loop() {
			if l.Enter(&ticket, Claim) == nil {
				b.Fatal("Enter succeeded on a full limiter")
			}
		}
	})
	b.Run("counter/serial", func(b *testing.B) {
		l := &counterLimiter{max: 1024}
		for b.Loop() {
			if !l.enter() {
				b.Fatal("the counter refused a call below its maximum")
			}
			l.inFlight.Add(-1)
		}
	})
	b.Run("counter/parallel", func(b *testing.B) {
		l := &counterLimiter{max: 1024}
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				if l.enter() {
					l.inFlight.Add(-1)
				}
			}
		})
	})
}

// The controller closes a full sample window up to ten times a second.
func BenchmarkFillAndCloseSampleWindow(b *testing.B) {
	c := NewController(1024)
	b.ReportAllocs()
	for b.Loop() {
		for i := range samplesMax {
			c.Answered(Class(i%Classes), 1<<(i%10), baselineMin*2)
		}
		c.Close(c.windowStart+windowMin, 0)
	}
}
