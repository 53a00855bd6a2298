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

func setup(t *testing.T) *Breaker {
	t.Helper()
	b, err := New(Config{Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// silence makes trips that take a second and are not answered, until it opens.
func silence(b *Breaker) {
	for !b.Away() {
		trip := b.Begin(1)
		time.Sleep(time.Second)
		trip.Silent()
	}
}

func TestConfig(t *testing.T) {
	t.Parallel()
	if _, err := New(Config{}); err == nil {
		t.Error("a breaker without a clock is made")
	}
}

func TestStates(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for s := range State(States) {
		seen[s.String()] = true
	}
	if len(seen) != States {
		t.Errorf("the states are called %v", seen)
	}
}

// TestEnds: what a trip that is over says of the other side, while the breaker is
// closed and while it is open.
func TestEnds(t *testing.T) {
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
			"claims": func(b *Breaker) RoundTrip { b.Admit(1); return b.Begin(1) },
			"always": (*Breaker).Always,
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					b := setup(t)
					for range 2 {
						trip := begin(b)
						time.Sleep(time.Second)
						row.end(trip)
					}
					if b.Away() != row.opens || b.Opened() > 0 != row.opens || b.State() == Closed == row.opens {
						t.Errorf("it is %v, opened %d times", b.State(), b.Opened())
					}
					silence(b)
					time.Sleep(probeIntervalMax)
					trip := begin(b)
					if trip.Refused() {
						t.Fatal("it is refused")
					}
					if row.end(trip); b.Away() == row.closes {
						t.Errorf("then it is %v", b.State())
					}
					if b.Opened() != 1 {
						t.Errorf("it opened %d times", b.Opened())
					}
				})
			})
		}
	}
}

// TestGates: while it is open neither gate lets claims through but for a probe, and
// what is refused is counted by its claims.
func TestGates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := setup(t)
		if p := b.Admit(1); p != (Pass{}) {
			t.Errorf("closed: %+v", p)
		}
		silence(b)
		if p := b.Admit(3); !p.Refused || p.After <= 0 || p.Probe {
			t.Errorf("open: %+v", p)
		}
		if !b.Begin(4).Refused() || b.Refused() != 7 {
			t.Errorf("what was queued is sent; %d claims were refused", b.Refused())
		}
		time.Sleep(probeIntervalMax)
		if p := b.Admit(1); p.Refused || !p.Probe || b.State() != HalfOpen {
			t.Errorf("when a probe is due: %+v, %v", p, b.State())
		}
		first := b.Begin(1)
		if first.Refused() || first.Limit() != 0 || !b.Begin(1).Refused() {
			t.Error("there is not one trip for the probe, as long as it takes")
		}
		time.Sleep(probeIntervalMax)
		b.Admit(1)
		second := b.Begin(1)
		if second.Refused() || second.Limit() != probeTimeout {
			t.Errorf("the second probe may take %v while the first one hangs", second.Limit())
		}
		first.Silent()
		second.Left()
		if b.State() != Open {
			t.Errorf("without probes it is %v", b.State())
		}
	})
}

// TestRacingClaims: of a thousand that come at once to an open breaker as many
// trips are made as probes are due, and all others are told when to come back.
func TestRacingClaims(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := setup(t)
		silence(b)
		var told, sent atomic.Int64
		var racing sync.WaitGroup
		for range 20 {
			time.Sleep(100 * time.Millisecond)
			for range 1000 {
				racing.Go(func() {
					p := b.Admit(1)
					if p.Refused && p.After > 0 && p.After <= 3*probeIntervalMax/2 {
						told.Add(1)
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
		if told.Load()+sent.Load() != 20_000 || sent.Load() < 3 || sent.Load() > 6 {
			t.Errorf("in 2 s %d of 20000 claims were sent, and %d told when to come back", sent.Load(), told.Load())
		}
		if b.Refused() != told.Load() {
			t.Errorf("%d refusals are counted", b.Refused())
		}
	})
}

// A caller that sends one claim at a time must not spend the whole outage in probes.
func TestSequentialCallerIsRefusedBetweenSlowProbes(t *testing.T) {
	t.Parallel()
	for _, timeout := range []time.Duration{probeIntervalMax, 5 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			b := setup(t)
			silence(b)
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

// Any other failure must leave the schedule alone, or it would delay recovery.
func TestOtherFailuresDoNotPostponeProbe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := New(Config{Clock: time.Now, Rand: func() float64 { return 0 }})
		if err != nil {
			t.Fatal(err)
		}
		silence(b)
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

// BenchmarkClosed is what a trip pays while all is well.
func BenchmarkClosed(b *testing.B) {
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

func TestClientForgetsAnOutageThatItHasStoppedWatching(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		confirm, closes bool
		idle            time.Duration
	}{{true, true, time.Minute}, {true, false, 5 * time.Second}, {false, false, time.Minute}} {
		synctest.Test(t, func(t *testing.T) {
			b, err := New(Config{Clock: time.Now, Confirm: c.confirm})
			if err != nil {
				t.Fatal(err)
			}
			silence(b)
			time.Sleep(c.idle)
			if first, second := b.Admit(1), b.Admit(1); first.Refused || second.Refused == c.closes || b.Tripped() == c.closes {
				t.Errorf("%+v: admitted %+v and %+v", c, first, second)
			}
		})
	}
}
