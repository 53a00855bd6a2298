package resend

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

var errRefused = errors.New("refused")

// A Queue resends its items in background rounds, and each round's Result sets the pause before the
// next. Add takes a key, an item and a size. Reserve sets space aside for an item that may follow.

// scriptedQueue is a queue of size 10 whose send rounds return the scripted results, and then remove
// every item.
type scriptedQueue struct {
	*Queue[string, int]
	start  time.Time
	script []Result
	rounds []Round
	times  []time.Duration
	empty  chan struct{}
}

func newScriptedQueue(t *testing.T, policy Policy, script ...Result) *scriptedQueue {
	t.Helper()
	f := &scriptedQueue{start: time.Now(), script: script, empty: make(chan struct{}, 1)}
	policy.SizeMax = 10
	if policy.Send == nil {
		policy.Send = f.send
	}
	f.Queue = New[string, int](policy)
	t.Cleanup(func() { <-f.Stop() })
	return f
}

func (f *scriptedQueue) send(_ context.Context, round Round) Result {
	f.rounds = append(f.rounds, round)
	f.times = append(f.times, time.Since(f.start))
	if n := len(f.rounds); n <= len(f.script) {
		return f.script[n-1]
	}
	for _, item := range f.All() {
		f.Remove("k", item)
	}
	signal(f.empty)
	return Result{}
}

func (f *scriptedQueue) wantTimes(t *testing.T, want ...time.Duration) {
	t.Helper()
	if !slices.Equal(f.times, want) {
		t.Errorf("rounds at %v, want %v", f.times, want)
	}
}

func TestItemsAndReservationsShareTheBound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newScriptedQueue(t, Policy{})
		f.Stop()
		if !f.Add("k", 1, 6) || !f.Reserve(4) || f.Add("k", 2, 1) || f.Reserve(1) || !f.Add("k", 3, 0) {
			t.Errorf("items %v have size %d, want sizes 6 and 4 to fill the queue, and size 0 to still fit", f.All(), f.Size())
		}
		f.Unreserve(4)
		f.Remove("k", 1)
		f.Remove("k", 1)
		f.Remove("other", 3)
		if f.Size() != 0 || f.Len() != 1 {
			t.Errorf("items %v have size %d, want one item of size 0", f.All(), f.Size())
		}
		f.Remove("k", 3)
		if len(f.mu.entries) != 0 || f.mu.order.Len() != 0 {
			t.Error("an empty queue keeps memory")
		}
	})
}

func TestFindAndNextKeepTheOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newScriptedQueue(t, Policy{})
		f.Stop()
		for i, key := range []string{"a", "b", "a", "b"} {
			f.Add(key, i, 1)
		}
		odd := func(i int) bool { return i%2 == 1 }
		// Next(n, due) returns up to n due items, and moves them to the back.
		got := [][]int{f.Next(1, nil), f.Next(9, odd), f.Next(9, nil), f.Find("a"), f.Find("c")}
		if want := [][]int{{0}, {1, 3}, {2, 0, 1, 3}, {0, 2}, nil}; !slices.EqualFunc(got, want, slices.Equal) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestPauseBetweenRoundsDoublesWithinItsBounds(t *testing.T) {
	t.Parallel()
	doubling := Pause{Min: 100 * ms, Max: 300 * ms}
	grow := Result{Pause: doubling}
	for name, row := range map[string]struct {
		first  Pause
		script []Result
		want   []time.Duration // the times of the rounds
	}{
		"none":                              {script: []Result{{}}, want: []time.Duration{0, 0}},
		"doubles up to Max":                 {script: []Result{grow, grow, grow}, want: []time.Duration{0, 100 * ms, 300 * ms, 600 * ms}},
		"FirstPause counts as a backoff":    {first: doubling, script: []Result{grow}, want: []time.Duration{100 * ms, 300 * ms}},
		"reset":                             {script: []Result{grow, {Pause: doubling, ResetBackoff: true}}, want: []time.Duration{0, 100 * ms, 200 * ms}},
		"AtLeast is no backoff":             {script: []Result{{Pause: Pause{AtLeast: ms}}, grow}, want: []time.Duration{0, ms, 101 * ms}},
		"AtLeast beats Max":                 {script: []Result{{Pause: Pause{Min: ms, Max: ms, AtLeast: 9 * ms}}}, want: []time.Duration{0, 9 * ms}},
		"EndDrain is ignored outside Drain": {script: []Result{{Pause: Fixed(ms), EndDrain: true}}, want: []time.Duration{0, ms}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newScriptedQueue(t, Policy{FirstPause: row.first}, row.script...)
				f.Add("k", 1, 1)
				<-f.empty
				f.wantTimes(t, row.want...)
			})
		})
	}
}

func TestJitterShortensAPauseByAtMostItsFraction(t *testing.T) {
	t.Parallel()
	seen := map[time.Duration]bool{}
	for range 100 {
		wait := new(Round).backOff(Pause{Min: time.Second, Max: time.Second, Jitter: 0.5})
		if wait < time.Second/2 || wait > time.Second {
			t.Fatalf("pause = %s, want 500ms to 1s", wait)
		}
		seen[wait] = true
	}
	if len(seen) == 1 {
		t.Error("100 pauses were all equal, want jitter")
	}
}

func TestOnlyTheChosenSignalEndsAPause(t *testing.T) {
	t.Parallel()
	add := func(f *scriptedQueue) { f.Add("k", 2, 1) }
	recovered := func(f *scriptedQueue) { f.Recovered() }
	for name, row := range map[string]struct {
		pause        Pause
		signal       func(*scriptedQueue)
		at, want     time.Duration // the times of the signal and of the second round; a full pause is 1s
		wantBackoffs int
	}{
		// Recovered reports a response from the server. A pause ignores it for recoveryDelay.
		"recovery":          {Pause{UntilRecovery: true}, recovered, 200 * ms, 200 * ms, 1},
		"early recovery":    {Pause{UntilRecovery: true}, recovered, recoveryDelay - 1, time.Second, 1},
		"unwanted recovery": {Pause{}, recovered, 200 * ms, time.Second, 1},
		"add":               {Pause{UntilAdd: true}, add, 200 * ms, 200 * ms, 0},
		"unwanted add":      {Pause{UntilRecovery: true}, add, 200 * ms, time.Second, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				row.pause.Min, row.pause.Max = time.Second, time.Second
				// The first pause takes the signal of the first Add.
				f := newScriptedQueue(t, Policy{FirstPause: Pause{AtLeast: time.Hour, UntilAdd: true}}, Result{Pause: row.pause})
				f.Add("k", 1, 1)
				time.AfterFunc(row.at, func() { row.signal(f) })
				<-f.empty
				f.wantTimes(t, 0, row.want)
				if got := f.rounds[1].Backoffs; got != row.wantBackoffs {
					t.Errorf("%d backoffs, want %d", got, row.wantBackoffs)
				}
			})
		})
	}
}

func TestHistoryStartsAgainAfterTheQueueWasEmpty(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newScriptedQueue(t, Policy{}, Result{Err: errRefused, Pause: Fixed(ms)})
		for range 2 {
			f.Add("k", 1, 1)
			<-f.empty
			synctest.Wait()
		}
		if want := []Round{{First: true}, {Previous: errRefused, Backoffs: 1}, {First: true}}; !slices.Equal(f.rounds, want) {
			t.Errorf("got %+v, want %+v", f.rounds, want)
		}
	})
}

func TestDrainRetriesUntilEmptyOrOutOfTime(t *testing.T) {
	t.Parallel()
	fail := Result{Err: errRefused, Pause: Fixed(400 * ms)}
	for name, row := range map[string]struct {
		early         bool // EndDrainEarly: skip a pause that would outlast the timeout
		script        []Result
		timeout, took time.Duration
		rounds        int
		want          error
	}{
		"until empty":       {script: []Result{fail, {}}, timeout: time.Second, took: 400 * ms, rounds: 3},
		"until the timeout": {script: []Result{fail, fail, fail}, timeout: time.Second, took: time.Second, rounds: 3, want: errRefused},
		"early":             {early: true, script: []Result{fail, fail, fail}, timeout: time.Second, took: 800 * ms, rounds: 3, want: errRefused},
		"no time":           {script: []Result{fail}, rounds: 1, want: errRefused},
		"ended by a round":  {script: []Result{{Err: errRefused, EndDrain: true}}, timeout: time.Second, rounds: 1, want: errRefused},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newScriptedQueue(t, Policy{FirstPause: Fixed(time.Hour), EndDrainEarly: row.early}, row.script...)
				f.Add("k", 1, 1)
				err := f.Drain(row.timeout)
				if took := time.Since(f.start); !errors.Is(err, row.want) || took != row.took || len(f.rounds) != row.rounds {
					t.Errorf("%d rounds in %s with error %v, want %d in %s with %v", len(f.rounds), took, err, row.rounds, row.took, row.want)
				}
				if f.rounds[0] != (Round{First: true, Draining: true}) {
					t.Errorf("first round = %+v, want First and Draining", f.rounds[0])
				}
			})
		})
	}
}

func TestDrainWaitsForReservations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newScriptedQueue(t, Policy{})
		f.Reserve(1)
		time.AfterFunc(10*ms, func() { f.Add("k", 1, 0) })
		time.AfterFunc(20*ms, func() { f.Unreserve(1) })
		if err := f.Drain(time.Second); err != nil || time.Since(f.start) != 20*ms {
			t.Errorf("Drain returned after %s with %v, want nil when the reservation ends at 20ms", time.Since(f.start), err)
		}
		f.wantTimes(t, 10*ms)
		f.Reserve(1)
		if err := f.Drain(time.Second); err != nil || time.Since(f.start) != 1020*ms {
			t.Errorf("Drain returned after %s with %v, want nil at its timeout (1.02s)", time.Since(f.start), err)
		}
	})
}

func TestStopCancelsTheRoundAndStartsNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rounds := 0
		finish := make(chan struct{})
		f := newScriptedQueue(t, Policy{Send: func(ctx context.Context, _ Round) Result {
			rounds++
			<-ctx.Done()
			<-finish
			return Result{}
		}})
		f.Add("k", 1, 1)
		synctest.Wait()
		exited := f.Stop()
		synctest.Wait()
		select {
		case <-exited:
			t.Error("Stop's channel closed before the round returned")
		default:
		}
		close(finish)
		<-exited
		f.Add("k", 2, 1)
		synctest.Wait()
		if rounds != 1 {
			t.Errorf("%d rounds, want 1", rounds)
		}
	})
}
