package breaker

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newBreaker(t *testing.T) *Breaker {
	t.Helper()
	b, err := New(Config{Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// failUntilOpen makes round trips that time out after a second, until the breaker opens.
// Away reports whether the breaker is open or half open.
func failUntilOpen(b *Breaker) {
	for !b.Away() {
		trip := b.Begin(1)
		time.Sleep(time.Second)
		trip.Silent()
	}
}

func TestNewRequiresAClock(t *testing.T) {
	t.Parallel()
	if _, err := New(Config{}); err == nil {
		t.Error("New accepted a config without a clock")
	}
}

func TestEachStateHasADistinctName(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for s := range State(States) {
		seen[s.String()] = true
	}
	if len(seen) != States {
		t.Errorf("state names = %v, want %d distinct names", seen, States)
	}
}

// Unanswered (silent) round trips open a closed breaker, and an answered one closes an
// open breaker. A round trip that its caller abandoned (left) does neither.
func TestRoundTripOutcomeOpensOrClosesTheBreaker(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		end           func(RoundTrip)
		opens, closes bool
	}{
		"answered": {RoundTrip.Answered, false, true},
		"silent":   {RoundTrip.Silent, true, false},
		"left":     {RoundTrip.Left, false, false},
	} {
		for kind, begin := range map[string]func(*Breaker) RoundTrip{
			// A claim needs the breaker's admission. Always starts a round trip in any state.
			"claims": func(b *Breaker) RoundTrip { b.Admit(1); return b.Begin(1) },
			"always": (*Breaker).Always,
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					b := newBreaker(t)
					for range 2 {
						trip := begin(b)
						time.Sleep(time.Second)
						row.end(trip)
					}
					if b.Away() != row.opens || b.Opened() > 0 != row.opens || b.State() == Closed == row.opens {
						t.Errorf("after two round trips: state %v, opened %d times; want open = %v", b.State(), b.Opened(), row.opens)
					}
					failUntilOpen(b)
					time.Sleep(probeIntervalMax)
					trip := begin(b)
					if trip.Refused() {
						t.Fatal("the round trip was refused although a probe was due")
					}
					if row.end(trip); b.Away() == row.closes {
						t.Errorf("after the probe: state %v, want closed = %v", b.State(), row.closes)
					}
					if b.Opened() != 1 {
						t.Errorf("opened %d times, want 1", b.Opened())
					}
				})
			})
		}
	}
}

// Admit guards the queue and Begin guards the round trip. Both take a number of claims,
// and Refused counts claims, not calls.
func TestOpenBreakerRefusesEverythingButProbes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBreaker(t)
		if p := b.Admit(1); p != (Pass{}) {
			t.Errorf("closed breaker: Admit = %+v, want the zero Pass", p)
		}
		failUntilOpen(b)
		if p := b.Admit(3); !p.Refused || p.After <= 0 || p.Probe {
			t.Errorf("open breaker: Admit = %+v, want a refusal with a retry delay", p)
		}
		if !b.Begin(4).Refused() || b.Refused() != 7 {
			t.Errorf("open breaker: %d claims refused, want 7 (3 by Admit and 4 by Begin)", b.Refused())
		}
		time.Sleep(probeIntervalMax)
		if p := b.Admit(1); p.Refused || !p.Probe || b.State() != HalfOpen {
			t.Errorf("probe due: Admit = %+v in state %v, want a probe in the half-open state", p, b.State())
		}
		first := b.Begin(1)
		if first.Refused() || first.Limit() != 0 || !b.Begin(1).Refused() {
			t.Error("want exactly one round trip for the first probe, with no time limit")
		}
		time.Sleep(probeIntervalMax)
		b.Admit(1)
		second := b.Begin(1)
		if second.Refused() || second.Limit() != probeTimeout {
			t.Errorf("second probe while the first hangs: refused %v, limit %v; want it sent with limit %v", second.Refused(), second.Limit(), probeTimeout)
		}
		first.Silent()
		second.Left()
		if b.State() != Open {
			t.Errorf("state after both probes ended = %v, want open", b.State())
		}
	})
}

// Every 100 ms for 2 s, 1,000 claims arrive at once. The interval between probes doubles
// from 250 ms, so only a few probes come due. Every other claim must be refused with a
// retry delay.
func TestConcurrentClaimsSendOnlyTheProbesThatAreDue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBreaker(t)
		failUntilOpen(b)
		var refusedWithDelay, sent atomic.Int64
		var racing sync.WaitGroup
		for range 20 {
			time.Sleep(100 * time.Millisecond)
			for range 1000 {
				racing.Go(func() {
					p := b.Admit(1)
					if p.Refused && p.After > 0 && p.After <= 3*probeIntervalMax/2 {
						refusedWithDelay.Add(1)
					}
					if p.Refused {
						return
					}
					if trip := b.Begin(1); !trip.Refused() {
						sent.Add(1)
						time.Sleep(5 * time.Second)
						trip.Silent()
					}
				})
			}
			synctest.Wait()
		}
		racing.Wait()
		if refusedWithDelay.Load()+sent.Load() != 20_000 || sent.Load() < 3 || sent.Load() > 6 {
			t.Errorf("of 20000 claims, %d were sent and %d refused with a delay; want 3 to 6 sent and the rest refused", sent.Load(), refusedWithDelay.Load())
		}
		if b.Refused() != refusedWithDelay.Load() {
			t.Errorf("Refused() = %d, want %d", b.Refused(), refusedWithDelay.Load())
		}
	})
}

// A caller that sends one claim at a time must not spend the whole outage in probes.
func TestSequentialCallerIsRefusedBetweenSlowProbes(t *testing.T) {
	t.Parallel()
	for _, timeout := range []time.Duration{probeIntervalMax, 5 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			b := newBreaker(t)
			failUntilOpen(b)
			time.Sleep(probeIntervalMax)
			for i := range 10 {
				if !b.Admit(1).Probe {
					t.Fatalf("timeout %v: probe %d is not admitted within %v", timeout, i, probeIntervalMax)
				}
				probe := b.Begin(1)
				time.Sleep(timeout)
				probe.Silent()
				time.Sleep(probeIntervalMin - 1)
				if !b.Admit(1).Refused {
					t.Fatalf("timeout %v: the claim after probe %d is another probe", timeout, i)
				}
				time.Sleep(probeIntervalMax - probeIntervalMin + 1)
			}
		})
	}
}

// Only the slow failure of the newest probe postpones the next one. If other failures
// did, they would delay recovery.
func TestOtherFailuresDoNotPostponeProbe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := New(Config{Clock: time.Now, Rand: func() float64 { return 0 }})
		if err != nil {
			t.Fatal(err)
		}
		failUntilOpen(b)
		time.Sleep(probeIntervalMax)
		probeAfter := func(failure string) RoundTrip {
			t.Helper()
			if !b.Admit(1).Probe {
				t.Fatalf("%s postponed the probe", failure)
			}
			return b.Begin(1)
		}
		b.Always().Silent()
		fast := probeAfter("a failed completion")
		time.Sleep(probeIntervalMin - 1) // the next probe is due after probeIntervalMin
		fast.Silent()
		time.Sleep(time.Nanosecond)
		older := probeAfter("a failure within the interval")
		time.Sleep(probeIntervalMax)
		probeAfter("a hanging probe").Silent()
		time.Sleep(probeIntervalMax)
		older.Silent()
		probeAfter("the failure of an older probe")
	})
}

func BenchmarkRoundTripThroughClosedBreaker(b *testing.B) {
	br, err := New(Config{Clock: time.Now})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			br.Admit(1)
			br.Begin(1).Answered()
		}
	})
}

// With Config.Confirm, which clients set, an open breaker closes once a probe is 10 s overdue,
// because its evidence of an outage is stale. Otherwise it admits only one probe.
func TestIdleBreakerClosesOnlyWithConfirm(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		confirm, closes bool
		idle            time.Duration
	}{{confirm: true, closes: true, idle: time.Minute}, {confirm: true, idle: 5 * time.Second}, {idle: time.Minute}} {
		synctest.Test(t, func(t *testing.T) {
			b, err := New(Config{Clock: time.Now, Confirm: c.confirm})
			if err != nil {
				t.Fatal(err)
			}
			failUntilOpen(b)
			time.Sleep(c.idle)
			if first, second := b.Admit(1), b.Admit(1); first.Refused || second.Refused == c.closes || b.Tripped() == c.closes {
				t.Errorf("%+v: Admit = %+v, then %+v; want the first admitted, and the second only if the breaker closes", c, first, second)
			}
		})
	}
}
