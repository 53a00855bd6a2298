package sweep

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// The rate is in rows per second. In a load, expiring is the keys that expire per second,
// lag is how long the oldest key has been due, and busy means that the server is overloaded.
//
// The backlog is expiring × lag, or all stored keys if expiring is unknown. A busy server sweeps at
// backlog / window. An idle one sweeps at the expiry rate plus backlog / 2 h (or the window, if
// shorter), and at no less than 1.5 times the expiry rate. A backlog adds at most clearingMax.
func TestSweepRateFollowsExpiryRateLagAndServerLoad(t *testing.T) {
	t.Parallel()
	const hour, day = time.Hour, 24 * time.Hour
	for name, row := range map[string]struct {
		load load
		want float64
	}{
		"no measurements":                             {load{stored: -1, window: day}, rateMinIdle},
		"no measurements, busy":                       {load{stored: -1, window: day, busy: true}, rateMin},
		"1.5 times the expiry rate":                   {load{expiring: 4000, window: day}, 6000},
		"few keys":                                    {load{expiring: 10, window: day}, rateMinIdle},
		"few keys, busy":                              {load{expiring: 10, window: day, busy: true}, rateMin},
		"half an hour behind":                         {load{expiring: 4000, lag: hour / 2, window: day}, 6000},
		"six hours behind":                            {load{expiring: 4000, lag: 6 * hour, window: day}, 4000 + 3*4000},
		"three windows behind":                        {load{expiring: 4000, lag: 3 * day, window: day}, 4000 + clearingMax},
		"busy, an eighth of a window behind":          {load{expiring: 4000, lag: 3 * hour, window: day, busy: true}, 500},
		"busy, a window behind: it keeps up":          {load{expiring: 4000, lag: day, window: day, busy: true}, 4000},
		"busy, two windows behind":                    {load{expiring: 4000, lag: 2 * day, window: day, busy: true}, 8000},
		"all that is stored may be due, busy":         {load{lag: hour, stored: 86_400_000, window: day, busy: true}, 1000},
		"all that is stored may be due":               {load{lag: hour, stored: 72_000_000, window: day}, 10_000},
		"nothing is due, much is stored":              {load{stored: 864_000_000, window: day}, rateMinIdle},
		"a short window":                              {load{expiring: 1000, lag: time.Minute, window: 2 * time.Second}, 31_000},
		"keeps up with any rate":                      {load{expiring: 200_000, lag: day, window: hour}, 300_000},
		"busy, far behind: it keeps up with any rate": {load{expiring: 200_000, lag: day, window: hour, busy: true}, 200_000 + clearingMax},
	} {
		if got := row.load.rate(); got != row.want {
			t.Errorf("%s: %v rows/s, want %v", name, got, row.want)
		}
	}
}

// Constant overload must not starve the sweep: no key stays due for more than about a window.
func TestBacklogStaysBoundedOnABusyServer(t *testing.T) {
	t.Parallel()
	const expiring, window = 2000.0, 6 * time.Hour
	backlog := 0.0
	for minute := range 7 * 24 * 60 {
		l := load{expiring: expiring, lag: time.Duration(backlog / expiring * float64(time.Second)), stored: -1, window: window, busy: true}
		backlog = max(0, backlog+60*(expiring-l.rate()))
		if most := expiring * window.Seconds(); backlog > most {
			t.Fatalf("after %d minutes %.0f keys are due, more than the %.0f of a window", minute, backlog, most)
		}
	}
}

func TestIdleServerClearsAnyBacklogWithinOneWindow(t *testing.T) {
	t.Parallel()
	for _, behind := range []time.Duration{time.Hour, 12 * time.Hour, 5 * 24 * time.Hour} {
		const expiring, window = 500.0, 24 * time.Hour
		first := load{expiring: expiring, lag: behind, window: window}
		left := first.backlog()
		for passed := time.Duration(0); left > 0; passed += time.Minute {
			l := load{expiring: expiring, lag: time.Duration(left / expiring * float64(time.Second)), window: window}
			left -= 60 * (l.rate() - expiring)
			if passed > window {
				t.Fatalf("%v behind: %.0f keys are left after a window", behind, left)
			}
		}
	}
}

// A step of n rows should take n / rate seconds, and the wait is the rest of that time. pace.late is
// lost time, which later waits make up. The next step grows by 100 rows after one of at most
// stepFast (50 ms), and halves after one longer than stepSlow (250 ms). Sizes are 100 to 1,000.
func TestStepSizeAndWaitAdaptToStepDuration(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		from pace
		rows int
		took time.Duration
		rate float64
		want pace
		wait time.Duration
	}{
		"the first step":                   {pace{}, 100, time.Millisecond, 1000, pace{size: 200}, 99 * time.Millisecond},
		"fast steps grow":                  {pace{size: 500}, 500, stepFast, 1000, pace{size: 600}, 450 * time.Millisecond},
		"never above the maximum":          {pace{size: 1000}, 1000, 0, 1000, pace{size: 1000}, time.Second},
		"between fast and slow":            {pace{size: 500}, 500, stepSlow, 1000, pace{size: 500}, 250 * time.Millisecond},
		"slow steps are halved":            {pace{size: 500}, 500, stepSlow + 1, 1000, pace{size: 250}, 250*time.Millisecond - 1},
		"never below the minimum":          {pace{size: 150}, 150, time.Second, 1000, pace{size: 100, late: 850 * time.Millisecond}, 0},
		"too slow for any wait":            {pace{size: 500}, 500, time.Minute, 1000, pace{size: 250, late: lateMax}, 0},
		"lost time is made up":             {pace{size: 100, late: 40 * time.Millisecond}, 100, 0, 1000, pace{size: 200}, 60 * time.Millisecond},
		"the wait is bounded":              {pace{size: 100}, 1000, 0, 100, pace{size: 200}, waitMax},
		"a clock that stepped back":        {pace{size: 100}, 100, -time.Hour, 1000, pace{size: 200}, 100 * time.Millisecond},
		"empty step":                       {pace{size: 100}, 0, 0, 1000, pace{size: 200}, 0},
		"success resets the failure count": {pace{size: 100, fails: 3}, 100, stepFast + 1, 1000, pace{size: 100}, 49*time.Millisecond + 999999},
	} {
		if got, wait := row.from.succeeded(row.rows, row.took, row.rate); got != row.want || (wait-row.wait).Abs() > time.Microsecond {
			t.Errorf("%s: %+v and %v, want %+v and %v", name, got, wait, row.want, row.wait)
		}
	}
}

// The fifth consecutive failure gives up, and the sixth starts the backoff again.
func TestFailedStepsShrinkAndBackOffUntilThePassGivesUp(t *testing.T) {
	t.Parallel()
	p := pace{size: 1000}
	for i, want := range []struct {
		size  int
		wait  time.Duration
		retry bool
	}{{500, time.Second, true}, {250, 2 * time.Second, true}, {125, 4 * time.Second, true}, {100, 8 * time.Second, true}, {100, 0, false}, {100, time.Second, true}} {
		next, wait, more := p.failed()
		if next.size != want.size || wait != want.wait || more != want.retry {
			t.Fatalf("failure %d: size %d, wait %v, retry %v; want %+v", i+1, next.size, wait, more, want)
		}
		p = next
	}
}

func TestStepSizeRateAndWaitStayInBoundsUnderRandomLoad(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 0))
	p := pace{}
	for range 10_000 {
		l := load{
			expiring: r.Float64() * 1e5, lag: time.Duration(r.Int64N(int64(1000 * time.Hour))), stored: r.Int64N(1e9) - 1,
			window: time.Second + time.Duration(r.Int64N(int64(1000*time.Hour))), busy: r.IntN(2) == 0,
		}
		rate := l.rate()
		limit := p.limit(rate)
		if limit < stepMin || limit > stepMax || rate < rateMin || rate > keepUpFactor*l.expiring+clearingMax {
			t.Fatalf("pace %+v, load %+v: step size %d or rate %v rows/s is out of bounds", p, l, limit, rate)
		}
		var wait time.Duration
		if r.IntN(4) == 0 {
			p, wait, _ = p.failed()
		} else {
			p, wait = p.succeeded(r.IntN(limit+1), time.Duration(r.Int64N(int64(time.Second))), rate)
		}
		if wait < 0 || wait > backoffMax || p.size < stepMin || p.size > stepMax {
			t.Fatalf("wait %v or the size of pace %+v is out of bounds", wait, p)
		}
	}
}
