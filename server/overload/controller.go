package overload

import (
	"math"
	"time"
)

// The server limits how many calls use the store at once, and each running call occupies one slot.
// The limit is adjusted after every sampling window by comparing latency with a baseline, the
// estimated latency of an unloaded store. Each kind of call (priority class and batch size) has its
// own baseline. A call is dropped if it got a slot but then timed out or was rejected.

const (
	// limitStart is the initial limit. It is high enough for the store to commit calls in groups,
	// and low enough not to swamp a slow store.
	limitStart = 64
	// limitMin admits enough calls to detect that the store has recovered.
	limitMin = 8
	// tolerance is the ratio of latency to baseline that indicates overload. With group commits, a
	// store at peak throughput already takes up to three times its unloaded latency.
	tolerance = 4.0
	// baselineMin is a floor for baselines. Duplicates only read, but grants wait for the disk.
	// Without a floor, a period with only duplicates would make the normal latency of grants look
	// like overload.
	baselineMin = 4 * time.Millisecond
	// High latency multiplies the limit by a factor of at least gradientMin per window. Too many
	// dropped calls multiply it by dropFactor.
	gradientMin = 0.5
	dropFactor  = 0.7
	// The limit shrinks if more than 1/dropShare of a window's calls are dropped.
	dropShare = 10
	// smoothing is the fraction of the way to its new target that the limit moves in each window.
	smoothing = 0.5
	// baselineDrift is the time constant with which a baseline rises under light load.
	baselineDrift = 3 * time.Minute
	// overloadMax caps the result of Overload.
	overloadMax = 32
)

// Controller computes the adaptive concurrency limit. After each sampling window, it compares the
// median latency with a baseline, which is a slowly rising minimum of past medians. Within the
// tolerance, the limit grows in proportion to its square root. Beyond it, the limit shrinks in
// proportion to the latency. Dropped calls shrink it without smoothing.
//
// It is deterministic, and not safe for concurrent use.
type Controller struct {
	ceiling     float64
	limit       float64
	overload    float64
	baseline    [kinds]time.Duration   // 0 if unknown
	median      [Classes]time.Duration // latest known median; 0 if unknown
	typical     time.Duration          // median of all calls of the last window
	windowStart time.Duration
	peak        int // highest concurrency in the window
	admitted    int
	dropped     int
	samples     window
	dense       bool // the previous window had at least windowDense samples
	atMinimum   bool // the limit was at its minimum when the window began
}

// NewController returns a controller whose limit is never above ceiling.
func NewController(ceiling int) *Controller {
	c := &Controller{ceiling: float64(ceiling), overload: 1}
	c.limit = min(limitStart, c.ceiling)
	return c
}

// Limit returns the concurrency limit. It is at least 8, unless the ceiling is lower.
func (c *Controller) Limit() int { return int(c.limit) }

// Median returns the class's latency for its most common batch size, or 0 if unknown.
func (c *Controller) Median(class Class) time.Duration { return c.median[class] }

// Overload returns the smoothed ratio of offered to admitted calls, from 1 to 32.
func (c *Controller) Overload() float64 { return c.overload }

// Queue returns how many calls may queue for a slot: as many as can be served in the given time. To
// absorb bursts, it is at least half the limit.
func (c *Controller) Queue(wait time.Duration) int {
	if c.typical == 0 {
		return int(c.ceiling)
	}
	served := c.limit * float64(wait) / float64(c.typical)
	return int(min(max(served, c.limit/2, 1), c.ceiling))
}

// Admitted records that a call got a slot. Its argument is the number of slots in use.
func (c *Controller) Admitted(working int) {
	c.admitted++
	c.peak = max(c.peak, working)
}

// Answered records the latency of a call that got a response from the store.
func (c *Controller) Answered(class Class, items int, latency time.Duration) {
	c.samples.add(sample{kindOf(class, items), latency})
}

// Abandoned records a call without a store response. It counts as dropped only if it was slow.
func (c *Controller) Abandoned(class Class, items int, latency time.Duration) {
	if float64(latency) > tolerance*c.expected(kindOf(class, items)) {
		c.dropped++
	}
}

// Dropped records a call that was rejected or timed out downstream of the limiter.
func (c *Controller) Dropped() { c.dropped++ }

// Dense reports whether traffic is high enough to sample only one call in eight.
func (c *Controller) Dense() bool { return c.dense || c.samples.seen >= windowDense }

// Due reports whether the window is over at now.
func (c *Controller) Due(now time.Duration) bool {
	elapsed := now - c.windowStart
	return elapsed >= windowMin && (c.samples.seen+c.dropped >= windowSamples || elapsed >= windowMax)
}

// Close ends the window and updates the limit. shed counts the window's calls that got no slot.
func (c *Controller) Close(now time.Duration, shed int) {
	offered := float64(c.admitted+shed) / float64(max(1, c.admitted))
	c.overload += smoothing * (min(max(1, offered), overloadMax) - c.overload)
	ratio := c.updateBaselines(now - c.windowStart)
	before := c.limit
	switch {
	case c.dropped*dropShare > c.samples.seen+c.dropped:
		c.limit *= dropFactor
	case ratio > 0:
		target := c.limit*min(max(tolerance/ratio, gradientMin), 1) + math.Sqrt(c.limit)
		if target < c.limit || c.halfUsed() {
			c.limit += smoothing * (target - c.limit)
		}
	}
	lowest := min(limitMin, c.ceiling)
	c.limit = min(max(c.limit, lowest), c.ceiling)
	c.dense = c.samples.seen >= windowDense
	c.atMinimum = before <= lowest && c.limit <= lowest
	c.windowStart, c.peak, c.admitted, c.dropped = now, 0, 0, 0
	c.samples.clear()
}

// halfUsed reports whether at least half the slots were in use. The limit grows only then, because
// latency under light load is no evidence of spare capacity.
func (c *Controller) halfUsed() bool { return float64(2*c.peak) >= c.limit }

// updateBaselines processes the window's samples. It returns the median ratio of latency to
// baseline, or 0 if there are too few samples.
func (c *Controller) updateBaselines(elapsed time.Duration) float64 {
	var largestCount [Classes]int
	c.samples.eachKind(func(k kind, n int, m time.Duration) {
		c.baseline[k] = c.nextBaseline(c.baseline[k], m, elapsed)
		if class := k.class(); n > largestCount[class] {
			largestCount[class], c.median[class] = n, m
		}
	})
	if typical := c.samples.median(func(s sample) float64 { return float64(s.latency) }); typical > 0 {
		c.typical = time.Duration(typical)
	}
	return c.samples.median(func(s sample) float64 { return float64(s.latency) / c.expected(s.kind) })
}

// nextBaseline returns the baseline after a window with median latency m. A lower m replaces the
// baseline at once. A long overload must never count as normal, so the baseline rises in only two
// cases. While more than half the slots are free, it drifts toward m. When the limit is at its
// minimum, it jumps up to m/2, so that an underestimate is corrected within seconds.
//
// If the very first median is measured under load, it may be inflated, so it is halved.
func (c *Controller) nextBaseline(baseline, m, elapsed time.Duration) time.Duration {
	switch {
	case baseline == 0 && c.halfUsed():
		return max(1, m/2)
	case baseline == 0 || m < baseline:
		return m
	case c.atMinimum:
		return max(baseline, m/2)
	case c.halfUsed():
		return baseline
	}
	return baseline + time.Duration(float64(m-baseline)*min(1, float64(elapsed)/float64(baselineDrift)))
}

// expected returns the baseline of k in nanoseconds, at least baselineMin.
func (c *Controller) expected(k kind) float64 { return float64(max(c.baseline[k], baselineMin)) }
