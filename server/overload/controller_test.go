package overload

import (
	"testing"
	"time"
)

// The controller adapts the concurrency limit after each window of latency samples. It compares
// them with a baseline, the latency of an unloaded store, which it keeps for each kind of call
// (class and batch size). A call is answered by the store, abandoned by its caller, or dropped
// (rejected or timed out) downstream. The number passed with a class is the call's batch size.

// windowDriver feeds sample windows to a concurrency limit controller.
type windowDriver struct {
	*Controller
	now time.Duration
}

// runSaturated runs n windows in which calls keep all slots busy.
func (w *windowDriver) runSaturated(n int, call func()) {
	for range n {
		for range windowSamples {
			w.Admitted(w.Limit())
			call()
		}
		w.now += windowMin
		w.Close(w.now, 0)
	}
}

// newWarmController returns a controller that has learned baseLatency from an idle store.
func newWarmController(ceiling int) *windowDriver {
	w := &windowDriver{Controller: NewController(ceiling)}
	for range windowSamples {
		w.Admitted(0)
		w.Answered(Claim, 1, baseLatency)
	}
	w.now = windowMin
	w.Close(w.now, 0)
	return w
}

func (w *windowDriver) answered(took time.Duration) func() {
	return func() { w.Answered(Claim, 1, took) }
}

const baseLatency = 20 * time.Millisecond

// Each row starts at a limit of 100 and runs 20 saturated windows of one kind of call.
func TestLimitGrowsWhileLatencyIsNormalAndShrinksOtherwise(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		call func(*windowDriver) func()
		want func(before, after int) bool
	}{
		"baseline latency grows it":         {func(w *windowDriver) func() { return w.answered(baseLatency) }, func(before, after int) bool { return after > before+40 }},
		"tolerated latency grows it":        {func(w *windowDriver) func() { return w.answered(tolerance * baseLatency) }, func(before, after int) bool { return after > before+40 }},
		"six times the latency halves it":   {func(w *windowDriver) func() { return w.answered(6 * baseLatency) }, func(before, after int) bool { return after < before/2 && after > limitMin }},
		"drops minimize it":                 {func(w *windowDriver) func() { return w.Dropped }, func(_, after int) bool { return after == limitMin }},
		"late abandons minimize it":         {func(w *windowDriver) func() { return func() { w.Abandoned(Claim, 1, time.Second) } }, func(_, after int) bool { return after == limitMin }},
		"early abandons keep it":            {func(w *windowDriver) func() { return func() { w.Abandoned(Claim, 1, 2*baseLatency) } }, func(before, after int) bool { return after == before }},
		"slow large batches grow it":        {func(w *windowDriver) func() { return func() { w.Answered(Claim, 500, 10*baseLatency) } }, func(before, after int) bool { return after > before }},
		"a slower class grows it":           {func(w *windowDriver) func() { return func() { w.Answered(Finish, 1, 10*baseLatency) } }, func(before, after int) bool { return after > before }},
		"lower latency grows it":            {func(w *windowDriver) func() { return w.answered(baseLatency / 4) }, func(before, after int) bool { return after > before+40 }},
		"a brief fast spell is no baseline": {func(w *windowDriver) func() { w.runSaturated(5, w.answered(1)); return w.answered(baseLatency / 2) }, func(before, after int) bool { return after > before }},
		"latency near the floor grows it": {func(w *windowDriver) func() {
			w.baseline[kindOf(Claim, 1)] = time.Microsecond
			return w.answered(tolerance * baselineMin)
		}, func(before, after int) bool { return after > before }},
	} {
		w := newWarmController(1024)
		w.limit = 100
		before := w.Limit()
		w.runSaturated(20, row.call(w))
		if after := w.Limit(); !row.want(before, after) {
			t.Errorf("%s: not satisfied, the limit went from %d to %d", name, before, after)
		}
	}
}

// The minimum is 8, or the ceiling if that is lower.
func TestLimitStaysBetweenTheMinimumAndTheCeiling(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ ceiling, start, most, least int }{{1, 1, 1, 1}, {5, 5, 5, 5}, {40, 40, 40, 8}, {1024, 64, 1024, 8}} {
		w := newWarmController(row.ceiling)
		start := w.Limit()
		w.runSaturated(500, w.answered(baseLatency))
		most := w.Limit()
		w.runSaturated(500, w.Dropped)
		if least := w.Limit(); start != row.start || most != row.most || least != row.least {
			t.Errorf("ceiling %d: start %d, most %d, least %d; want %v", row.ceiling, start, most, least, row)
		}
	}
}

func TestUnderusedLimitDoesNotGrow(t *testing.T) {
	t.Parallel()
	w := &windowDriver{Controller: NewController(1024)}
	for range 100 {
		for range windowSamples {
			w.Admitted(limitStart/2 - 1)
			w.Answered(Claim, 1, baseLatency)
		}
		w.now += windowMin
		w.Close(w.now, 0)
	}
	if w.Limit() != limitStart {
		t.Errorf("the limit went from %d to %d, want no change", limitStart, w.Limit())
	}
}

// The store becomes ten times slower, regardless of load. The controller must adopt
// that as its new baseline.
func TestLimitRecoversAfterAPermanentSlowdown(t *testing.T) {
	t.Parallel()
	w := newWarmController(1024)
	w.runSaturated(50, w.answered(baseLatency))
	lowest, n := w.Limit(), 0
	for ; n < 300 && (n < 10 || w.Limit() < limitStart); n++ {
		w.runSaturated(1, w.answered(10*baseLatency))
		lowest = min(lowest, w.Limit())
	}
	if n > 100 || lowest > limitMin {
		t.Errorf("after %v the limit is %d and its lowest was %d; want a drop to the minimum and recovery within 100 windows", time.Duration(n)*windowMin, w.Limit(), lowest)
	}
}

func TestOverloadLatencyNeverBecomesTheBaseline(t *testing.T) {
	t.Parallel()
	w := &windowDriver{Controller: NewController(1024)}
	const capacity = 16 // concurrent calls that the store serves without slowing down
	took := func() time.Duration { return max(baseLatency, baseLatency*time.Duration(w.Limit())/capacity) }
	for range 36_000 { // an hour
		w.runSaturated(1, w.answered(took()))
	}
	if got := w.Limit(); got < capacity*3 || got > capacity*10 {
		t.Errorf("after an hour the limit is %d, want 3-10 times the store's capacity of %d; calls take %v instead of %v", got, capacity, took(), baseLatency)
	}
}

func TestBaselineAdaptsToIdleLatencyWithinTenMinutes(t *testing.T) {
	t.Parallel()
	k := kindOf(Claim, 1)
	c := NewController(1024)
	c.baseline[k] = baseLatency
	for range 600 {
		for range windowSamples {
			c.Admitted(1)
			c.Answered(Claim, 1, 2*baseLatency)
		}
		c.Close(c.windowStart+windowMax, 0)
	}
	if got := c.baseline[k]; got < 19*baseLatency/10 || got > 2*baseLatency {
		t.Errorf("after 10 minutes at %v the baseline is %v, want it within 5%%", 2*baseLatency, got)
	}
}

func TestWindowEndsWithEnoughSamplesOrAtItsMaximumAge(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		calls int
		at    time.Duration
		want  bool
	}{
		{windowSamples, windowMin - 1, false}, {windowSamples - 1, windowMin, false}, {windowSamples, windowMin, true},
		{0, windowMax - 1, false}, {0, windowMax, true},
	} {
		c := NewController(100)
		for n := range row.calls {
			if n%2 == 0 {
				c.Dropped()
			} else {
				c.Answered(Claim, 1, baseLatency)
			}
		}
		if got := c.Due(row.at); got != row.want {
			t.Errorf("%d calls after %v: Due = %v, want %v", row.calls, row.at, got, row.want)
		}
	}
}

func TestOverloadIsArrivalsPerAdmissionAndDecaysToOne(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		admitted, shed int
		want           float64
	}{
		{admitted: 100, shed: 0, want: 1},
		{admitted: 100, shed: 200, want: 3},
		{admitted: 0, shed: 0, want: 1},
		{admitted: 0, shed: 5, want: 5}, // no admissions count as one
		{admitted: 0, shed: 1000, want: overloadMax},
	} {
		c := NewController(100)
		for range 20 {
			for range row.admitted {
				c.Admitted(1)
			}
			c.Close(c.windowStart+windowMin, row.shed)
		}
		if got := c.Overload(); got < row.want-0.01 || got > row.want+0.01 {
			t.Errorf("%d admitted, %d shed: Overload = %v, want %v", row.admitted, row.shed, got, row.want)
		}
		for range 20 {
			c.Close(c.windowStart+windowMax, 0)
		}
		if got := c.Overload(); got > 1.01 {
			t.Errorf("%d admitted, %d shed, then idle: Overload = %v, want 1", row.admitted, row.shed, got)
		}
	}
}

func TestEachClassAndBatchSizeRangeHasADistinctKind(t *testing.T) {
	t.Parallel()
	seen := map[kind]bool{}
	for class := range Class(Classes) {
		for _, sizeRange := range [][]int{{0, 1}, {2, 16}, {17, 128}, {129, 500}} {
			k := kindOf(class, sizeRange[0])
			if k != kindOf(class, sizeRange[1]) || k.class() != class || seen[k] || int(k) >= kinds {
				t.Errorf("%v with %v items is kind %d of class %v, want one unique kind of the same class", class, sizeRange, k, k.class())
			}
			seen[k] = true
		}
	}
}

func TestFullWindowKeepsTheLatestSamples(t *testing.T) {
	t.Parallel()
	var w window
	for n := range 3 * samplesMax {
		took := time.Duration(1)
		if n >= 2*samplesMax {
			took = 2
		}
		w.add(sample{kindOf(Claim, 1), took})
	}
	w.eachKind(func(_ kind, n int, median time.Duration) {
		if n != samplesMax || median != 2 {
			t.Errorf("%d samples with median %v, want %d with median 2ns", n, median, samplesMax)
		}
	})
}
