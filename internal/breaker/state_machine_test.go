package breaker

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/storagetest/testseed"
)

const ms = time.Millisecond

// event is something that happens to a machine, and what the machine is to be
// afterwards.
type event struct {
	at   time.Duration
	what func(m *machine, at time.Duration)
	want State
}

// fails is a trip that took so long and was not answered; answers one that was.
func fails(took time.Duration) func(*machine, time.Duration) {
	return func(m *machine, at time.Duration) { m.fail(at-took, at, 0) }
}

func answers(m *machine, at time.Duration) { m.succeed(at) }

// claims is a claim that comes in and goes as far as it is let.
func claims(m *machine, at time.Duration) {
	if e, _ := m.admit(at, 0); e != refused {
		m.begin()
	}
}

func many(n int, what func(*machine, time.Duration)) func(*machine, time.Duration) {
	return func(m *machine, at time.Duration) {
		for range n {
			what(m, at)
		}
	}
}

func TestMachine(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for name, events := range map[string][]event{
		"one trip is not enough, however long": {{100 * s, fails(99 * s), Closed}},
		"two that waited are":                  {{5 * s, fails(5 * s), Closed}, {5*s + ms, fails(5 * s), Open}},
		"many within a second are not":         {{10 * s, many(1000, fails(ms)), Closed}, {10*s + 998*ms, fails(ms), Closed}, {10*s + 999*ms, fails(ms), Open}},
		"the silence begins with the last answer": {
			{4 * s, answers, Closed}, {4*s + 999*ms, fails(4 * s), Closed}, {4*s + 999*ms, fails(4 * s), Closed}, {5 * s, fails(4 * s), Open},
		},
		"an answer ends a run": {
			{5 * s, fails(5 * s), Closed}, {5 * s, answers, Closed}, {6 * s, fails(5 * s), Closed}, {6*s + ms, fails(5 * s), Open},
		},
		"one slow key among others": {
			{5 * s, fails(5 * s), Closed}, {5*s + ms, answers, Closed}, {10 * s, fails(5 * s), Closed}, {10*s + ms, answers, Closed},
			{15 * s, fails(5 * s), Closed}, {15*s + ms, answers, Closed}, {20 * s, fails(5 * s), Closed},
		},
		"one answer in ten does not end a run": {
			{10 * s, many(9, fails(ms)), Closed}, {10 * s, answers, Closed}, {11 * s, fails(ms), Open},
		},
		"two in ten do": {
			{10 * s, many(9, fails(ms)), Closed}, {10 * s, many(2, answers), Closed}, {11 * s, fails(ms), Closed},
		},
		"failures far apart are no run": {
			{1 * s, fails(1 * s), Closed}, {12*s + ms, fails(1*s - ms), Closed}, {14 * s, fails(1 * s), Open},
		},
		"failures of long trips are one": {
			{60 * s, fails(60 * s), Closed}, {120 * s, fails(60 * s), Open},
		},
		"a probe is let in when it is due, and half open while it is out": {
			{2 * s, many(2, fails(2*s)), Open}, {2*s + probeIntervalMin/2 - 1, claims, Open}, {2*s + probeIntervalMin/2, claims, HalfOpen},
			{2*s + probeIntervalMin/2, func(m *machine, _ time.Duration) { m.end(probeFull) }, Open},
		},
		"one answer closes": {
			{2 * s, many(2, fails(2*s)), Open}, {3 * s, claims, HalfOpen}, {3 * s, answers, Closed}, {3 * s, fails(2 * s), Closed},
		},
		"calls from the last outage do not reopen it": {
			{2 * s, many(2, fails(2*s)), Open}, {3 * s, answers, Closed}, {7 * s, many(2, fails(4*s+1)), Closed},
			{7 * s, fails(4 * s), Closed}, {7 * s, fails(4 * s), Open},
		},
		"a completion closes it too, without a probe": {{2 * s, many(2, fails(2*s)), Open}, {2 * s, answers, Closed}},
		"what fails while it is open keeps it so":     {{2 * s, many(2, fails(2*s)), Open}, {3 * s, claims, HalfOpen}, {4 * s, fails(s), HalfOpen}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := &machine{}
			for i, e := range events {
				if e.what(m, e.at); m.state() != e.want {
					t.Fatalf("after event %d, at %v: %v, want %v", i, e.at, m.state(), e.want)
				}
			}
		})
	}
}

// TestProbes: the time between probes doubles up to its bound, and half of it is
// jitter; a refused call is told to come when the next one is due, or soon after.
func TestProbes(t *testing.T) {
	t.Parallel()
	for _, jitter := range []float64{0, 0.5, 0.999} {
		m := &machine{}
		m.fail(0, 2*time.Second, jitter)
		if !m.fail(0, 2*time.Second, jitter) {
			t.Fatal("it does not open")
		}
		last := 2 * time.Second
		for _, between := range []time.Duration{250 * ms, 500 * ms, time.Second, 1500 * ms, 1500 * ms, 1500 * ms} {
			due := last + between/2 + time.Duration(jitter*float64(between)/2)
			e, after := m.admit(due-1, jitter)
			if e != refused || after < 1 || after > 1+between/2 {
				t.Errorf("jitter %v: just before %v: %v, after %v", jitter, due, e, after)
			}
			if e, _ := m.admit(due, jitter); e != probeFull {
				t.Errorf("jitter %v: at %v: no probe is let in", jitter, due)
			}
			last = due
		}
	}
	if probeIntervalMax > 2*time.Second-probeTimeout {
		t.Error("who is back may be met later than 2 s after")
	}
	if probeTimeout > probeIntervalMax/2 {
		t.Error("a probe may not be over when the next is due")
	}
}

// TestTripsOfProbes: of what is queued when it opens nothing is sent but one trip
// for each probe, and only the first of those under way may take its time.
func TestTripsOfProbes(t *testing.T) {
	t.Parallel()
	m := &machine{}
	must := func(what string, got, want admission) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	must("closed", m.begin(), allowed)
	m.fail(0, 2*time.Second, 0)
	m.fail(0, 2*time.Second, 0)
	must("open", m.begin(), refused)
	now := 3 * time.Second
	probe := func() {
		t.Helper()
		e, _ := m.admit(now, 0)
		must("a probe is due", e, probeFull)
		now += 2 * time.Second
	}
	probe()
	must("the first", m.begin(), probeFull)
	must("none is owed", m.begin(), refused)
	probe()
	must("the second", m.begin(), probeShort)
	m.end(allowed) // a completion
	probe()
	must("the third", m.begin(), probeShort)
	m.end(probeFull)
	m.end(probeShort)
	m.end(probeShort)
	probe()
	must("alone again", m.begin(), probeFull)
	m.succeed(now)
	must("closed again", m.begin(), allowed)
	m.fail(now, now+2*time.Second, 0)
	m.fail(now, now+2*time.Second, 0)
	now += 10 * time.Second
	probe()
	must("one of the last time is still out", m.begin(), probeShort)
}

// TestMachineHistories: whatever happens in which order, an answer closes, the
// number of trips while it is open is bounded by time, and it is never more than
// probeIntervalMax from the next probe.
func TestMachineHistories(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 1))
	for range 300 {
		m, now, opened, trips := &machine{}, time.Duration(0), time.Duration(0), 0
		for range 400 {
			now += time.Duration(r.Int64N(int64(300 * ms)))
			was := m.open
			switch n := r.IntN(20); {
			case n == 0:
				if m.succeed(now); m.open {
					t.Fatal("open after an answer")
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
			if m.open && !was {
				opened, trips = now, 0
			}
			if m.open && m.next-now > probeIntervalMax {
				t.Fatalf("the next probe is in %v", m.next-now)
			}
			if most := 4 + int((now-opened)/(probeIntervalMax/2)); m.open && trips > most {
				t.Fatalf("%d trips within %v", trips, now-opened)
			}
		}
	}
}

// A retry can go to the dead connection of its first try, and fail as that is closed.
func TestConfirmationOutlastsAnEarlyRetry(t *testing.T) {
	t.Parallel()
	const timedOut = 5 * time.Second
	m := machine{confirm: true}
	if m.fail(0, timedOut, 0) || m.fail(timedOut+10*time.Millisecond, timedOut+40*time.Millisecond, 0) {
		t.Error("the breaker opened before a retry could use a new connection")
	}
	if !m.fail(timedOut+900*time.Millisecond, timedOut+time.Second, 0) {
		t.Error("the breaker stayed closed")
	}
}
