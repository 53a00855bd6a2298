package breaker

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

const ms = time.Millisecond

// event is an input to the state machine at a given time, and the state it must lead to.
type event struct {
	at    time.Duration
	apply func(m *machine, at time.Duration)
	want  State
}

// fails returns a round trip that took the given time, and fails at the event's time.
func fails(took time.Duration) func(*machine, time.Duration) {
	return func(m *machine, at time.Duration) { m.fail(at-took, at, 0) } // start, end, jitter
}

func succeeds(m *machine, at time.Duration) { m.succeed(at) }

// claims submits a claim, and begins its round trip if it is admitted.
func claims(m *machine, at time.Duration) {
	if e, _ := m.admit(at, 0); e != refused {
		m.begin()
	}
}

func repeat(n int, what func(*machine, time.Duration)) func(*machine, time.Duration) {
	return func(m *machine, at time.Duration) {
		for range n {
			what(m, at)
		}
	}
}

// The breaker opens after a run of at least two failures that spans a second, counted from
// the start of the first. A run ends after 10 s without a failure, or once more than a tenth
// of its round trips have succeeded. One success closes an open breaker.
func TestMachineOpensAfterARunOfFailuresAndClosesOnSuccess(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for name, events := range map[string][]event{
		"one failure does not open it, however slow": {{100 * s, fails(99 * s), Closed}},
		"two slow failures open it":                  {{5 * s, fails(5 * s), Closed}, {5*s + ms, fails(5 * s), Open}},
		"many failures open it only after a second":  {{10 * s, repeat(1000, fails(ms)), Closed}, {10*s + 998*ms, fails(ms), Closed}, {10*s + 999*ms, fails(ms), Open}},
		"the second counts from the last success": {
			{4 * s, succeeds, Closed}, {4*s + 999*ms, fails(4 * s), Closed}, {4*s + 999*ms, fails(4 * s), Closed}, {5 * s, fails(4 * s), Open},
		},
		"a success ends a run of failures": {
			{5 * s, fails(5 * s), Closed}, {5 * s, succeeds, Closed}, {6 * s, fails(5 * s), Closed}, {6*s + ms, fails(5 * s), Open},
		},
		"one slow key among healthy keys does not open it": {
			{5 * s, fails(5 * s), Closed}, {5*s + ms, succeeds, Closed}, {10 * s, fails(5 * s), Closed}, {10*s + ms, succeeds, Closed},
			{15 * s, fails(5 * s), Closed}, {15*s + ms, succeeds, Closed}, {20 * s, fails(5 * s), Closed},
		},
		"one success in ten does not end a run": {
			{10 * s, repeat(9, fails(ms)), Closed}, {10 * s, succeeds, Closed}, {11 * s, fails(ms), Open},
		},
		"two successes in ten end a run": {
			{10 * s, repeat(9, fails(ms)), Closed}, {10 * s, repeat(2, succeeds), Closed}, {11 * s, fails(ms), Closed},
		},
		"failures far apart are not a run": {
			{1 * s, fails(1 * s), Closed}, {12*s + ms, fails(1*s - ms), Closed}, {14 * s, fails(1 * s), Open},
		},
		"consecutive slow failures are a run": {
			{60 * s, fails(60 * s), Closed}, {120 * s, fails(60 * s), Open},
		},
		"a probe is admitted when due, and the state is half open while it is in flight": {
			{2 * s, repeat(2, fails(2*s)), Open}, {2*s + probeIntervalMin/2 - 1, claims, Open}, {2*s + probeIntervalMin/2, claims, HalfOpen},
			{2*s + probeIntervalMin/2, func(m *machine, _ time.Duration) { m.end(probeFull) }, Open},
		},
		"one success closes it": {
			{2 * s, repeat(2, fails(2*s)), Open}, {3 * s, claims, HalfOpen}, {3 * s, succeeds, Closed}, {3 * s, fails(2 * s), Closed},
		},
		"calls from the last outage do not reopen it": {
			{2 * s, repeat(2, fails(2*s)), Open}, {3 * s, succeeds, Closed}, {7 * s, repeat(2, fails(4*s+1)), Closed},
			{7 * s, fails(4 * s), Closed}, {7 * s, fails(4 * s), Open},
		},
		"a success closes it even if it was not a probe": {{2 * s, repeat(2, fails(2*s)), Open}, {2 * s, succeeds, Closed}},
		"a failure does not change the half-open state":  {{2 * s, repeat(2, fails(2*s)), Open}, {3 * s, claims, HalfOpen}, {4 * s, fails(s), HalfOpen}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := &machine{}
			for i, e := range events {
				if e.apply(m, e.at); m.state() != e.want {
					t.Fatalf("after event %d, at %v: %v, want %v", i, e.at, m.state(), e.want)
				}
			}
		})
	}
}

// Half of each interval is jitter. A refused call gets a retry delay that ends when the
// next probe is due, or soon after.
func TestProbeIntervalDoublesUpToItsMaximum(t *testing.T) {
	t.Parallel()
	for _, jitter := range []float64{0, 0.5, 0.999} {
		m := &machine{}
		// fail takes a round trip's start and end, and reports whether it opened the breaker.
		m.fail(0, 2*time.Second, jitter)
		if !m.fail(0, 2*time.Second, jitter) {
			t.Fatal("two slow failures did not open the breaker")
		}
		last := 2 * time.Second
		for _, interval := range []time.Duration{250 * ms, 500 * ms, time.Second, 1500 * ms, 1500 * ms, 1500 * ms} {
			due := last + interval/2 + time.Duration(jitter*float64(interval)/2)
			e, after := m.admit(due-1, jitter)
			if e != refused || after < 1 || after > 1+interval/2 {
				t.Errorf("jitter %v: just before %v: admit = %v with delay %v, want a refusal with a delay of at most half the interval", jitter, due, e, after)
			}
			if e, _ := m.admit(due, jitter); e != probeFull {
				t.Errorf("jitter %v: no probe was admitted when due at %v", jitter, due)
			}
			last = due
		}
	}
	if probeIntervalMax > 2*time.Second-probeTimeout {
		t.Error("probeIntervalMax + probeTimeout exceeds 2 s, the limit for noticing a recovery")
	}
	if probeTimeout > probeIntervalMax/2 {
		t.Error("probeTimeout exceeds half of probeIntervalMax, so short probes can overlap")
	}
}

// Of the probes in flight, only the first has the full timeout (probeFull). The others
// have a short one (probeShort).
func TestOpenMachineAllowsOneRoundTripPerProbe(t *testing.T) {
	t.Parallel()
	m := &machine{}
	expect := func(what string, got, want admission) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	expect("closed", m.begin(), allowed)
	m.fail(0, 2*time.Second, 0)
	m.fail(0, 2*time.Second, 0)
	expect("open", m.begin(), refused)
	now := 3 * time.Second
	admitProbe := func() {
		t.Helper()
		e, _ := m.admit(now, 0)
		expect("a probe is due", e, probeFull)
		now += 2 * time.Second
	}
	admitProbe()
	expect("first probe", m.begin(), probeFull)
	expect("second round trip for one probe", m.begin(), refused)
	admitProbe()
	expect("second probe, with the first in flight", m.begin(), probeShort)
	m.end(allowed) // the end of a round trip that is not a probe frees no probe slot
	admitProbe()
	expect("third probe, with two in flight", m.begin(), probeShort)
	m.end(probeFull)
	m.end(probeShort)
	m.end(probeShort)
	admitProbe()
	expect("probe with none in flight", m.begin(), probeFull)
	m.succeed(now)
	expect("closed again", m.begin(), allowed)
	m.fail(now, now+2*time.Second, 0)
	m.fail(now, now+2*time.Second, 0)
	now += 10 * time.Second
	admitProbe()
	expect("probe with one from the last outage in flight", m.begin(), probeShort)
}

// In any order of events, a success closes the breaker, elapsed time bounds the number
// of probes, and the next probe is at most probeIntervalMax away.
func TestMachineInvariantsHoldInRandomHistories(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 1))
	for range 300 {
		m, now, opened, trips := &machine{}, time.Duration(0), time.Duration(0), 0
		for range 400 {
			now += time.Duration(r.Int64N(int64(300 * ms)))
			wasOpen := m.open
			switch n := r.IntN(20); {
			case n == 0:
				if m.succeed(now); m.open {
					t.Fatal("the breaker is still open after a success")
				}
			case n < 8:
				m.fail(max(0, now-time.Duration(r.Int64N(int64(5*time.Second)))), now, r.Float64())
			default:
				m.admit(now, r.Float64())
				if e := m.begin(); e == probeFull || e == probeShort {
					trips++
					m.end(e)
				}
			}
			if m.open && !wasOpen {
				opened, trips = now, 0
			}
			if m.open && m.next-now > probeIntervalMax {
				t.Fatalf("next probe in %v, want at most %v", m.next-now, probeIntervalMax)
			}
			// The allowance of 4 covers the first intervals, which are shorter than the maximum.
			if most := 4 + int((now-opened)/(probeIntervalMax/2)); m.open && trips > most {
				t.Fatalf("%d probes within %v, want at most %d", trips, now-opened, most)
			}
		}
	}
}

// A retry can go to the dead connection of its first try, and fail as that is closed. With
// confirm set, the breaker therefore opens only a second after the first failure has ended.
func TestEarlyRetryDoesNotOpenAConfirmingBreaker(t *testing.T) {
	t.Parallel()
	const timedOut = 5 * time.Second
	m := machine{confirm: true}
	if m.fail(0, timedOut, 0) || m.fail(timedOut+10*time.Millisecond, timedOut+40*time.Millisecond, 0) {
		t.Error("the breaker opened before a retry could use a new connection")
	}
	if !m.fail(timedOut+900*time.Millisecond, timedOut+time.Second, 0) {
		t.Error("the breaker stayed closed after a further second of failures")
	}
}
