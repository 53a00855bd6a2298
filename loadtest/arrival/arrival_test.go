package arrival_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/arrival"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// seeded is another seed each time, which is told.
func seeded(t *testing.T) uint64 {
	t.Helper()
	return testseed.New(t)
}

// TestPoisson: counts of equal times have a mean and a variance of rate × time, and
// pauses are exponential (Kolmogorov-Smirnov). The bounds are missed by chance in
// fewer than one of a million runs.
func TestPoisson(t *testing.T) {
	t.Parallel()
	const rate, windows = 1000.0, 400
	const window = 50 * time.Millisecond
	s := arrival.NewSchedule(rate, scenario.ArrivalsPoisson, seeded(t))
	counts := make([]float64, windows)
	var pauses []float64
	last := time.Duration(0)
	for s.Peek() < windows*window {
		counts[s.Peek()/window]++
		pauses = append(pauses, (s.Peek() - last).Seconds())
		last = s.Peek()
		s.Take()
	}
	mean, square := 0.0, 0.0
	for _, n := range counts {
		mean += n / windows
	}
	for _, n := range counts {
		square += (n - mean) * (n - mean) / (windows - 1)
	}
	want := rate * window.Seconds()
	if math.Abs(mean-want) > 5.5*math.Sqrt(want/windows) {
		t.Errorf("%v arrivals in %v on average, want %v", mean, window, want)
	}
	if ratio := square / mean; math.Abs(ratio-1) > 5.5*math.Sqrt(2.0/windows) {
		t.Errorf("variance is %v of the mean, want 1", ratio)
	}
	if d := distance(pauses, func(x float64) float64 { return 1 - math.Exp(-rate*x) }); d > 2.7/math.Sqrt(float64(len(pauses))) {
		t.Errorf("pauses are %v away from exponential ones", d)
	}
}

// distance is the largest between what was found and a distribution.
func distance(found []float64, cdf func(float64) float64) float64 {
	const bins = 200
	counts := make([]float64, bins+1)
	for _, x := range found {
		counts[min(bins, int(cdf(x)*bins))]++
	}
	most, below := 0.0, 0.0
	for i := range bins {
		below += counts[i] / float64(len(found))
		most = max(most, math.Abs(below-float64(i+1)/bins))
	}
	return most
}

// TestEven: an arrival is where it belongs, however many came before.
func TestEven(t *testing.T) {
	t.Parallel()
	s := arrival.NewSchedule(3, scenario.ArrivalsEven, 1)
	for n := int64(1); n <= 300_000; n++ {
		if n%3 == 0 && s.Peek() != time.Duration(n/3)*time.Second {
			t.Fatalf("arrival %d is due at %v", n, s.Peek())
		}
		s.Take()
	}
}

// TestScheduleIsItsSeed: it has nothing to follow but its seed, and another seed is
// another schedule.
func TestScheduleIsItsSeed(t *testing.T) {
	t.Parallel()
	a, b, c := arrival.NewSchedule(10, scenario.ArrivalsPoisson, 7), arrival.NewSchedule(10, scenario.ArrivalsPoisson, 7), arrival.NewSchedule(10, scenario.ArrivalsPoisson, 8)
	same := 0
	for range 100 {
		if a.Peek() != b.Peek() {
			t.Fatal("one seed, two schedules")
		}
		if a.Peek() == c.Peek() {
			same++
		}
		a.Take()
		b.Take()
		c.Take()
	}
	if same > 0 {
		t.Errorf("two seeds agree %d times", same)
	}
}

// TestDuplicates: their share is as asked, none is older than the lag, and their
// ages are uniform within it.
func TestDuplicates(t *testing.T) {
	t.Parallel()
	const lag, arrivals, every = time.Second, 100_000, time.Millisecond
	d := arrival.NewDraw(&scenario.Stream{Keys: scenario.KeysFresh, Duplicates: scenario.Duplicates{Share: 0.4, Lag: lag}}, seeded(t))
	var born []time.Duration
	var ages []float64
	for i := range arrivals {
		at := time.Duration(i) * every
		switch n := d.Next(at); {
		case n == uint64(len(born)):
			born = append(born, at)
		case n > uint64(len(born)):
			t.Fatalf("event %d came before event %d", n, len(born))
		default:
			age := at - born[n]
			if age > lag || age < 0 {
				t.Fatalf("event %d came again after %v", n, age)
			}
			if at > lag { // before, none can be as old
				ages = append(ages, age.Seconds())
			}
		}
	}
	share := 1 - float64(len(born))/arrivals
	if math.Abs(share-0.4) > 5.5*math.Sqrt(0.24/arrivals) {
		t.Errorf("a share of %v", share)
	}
	if far := distance(ages, func(x float64) float64 { return x / lag.Seconds() }); far > 0.02 {
		t.Errorf("ages are %v away from uniform ones", far)
	}
}

// TestDrawn: frequencies of events, by chi-square over the first ten and the rest.
func TestDrawn(t *testing.T) {
	t.Parallel()
	const space, draws = 1000, 100_000
	zipf := make([]float64, space)
	total := 0.0
	for i := range zipf {
		zipf[i] = math.Pow(float64(i+1), -1.3)
		total += zipf[i]
	}
	for i := range zipf {
		zipf[i] /= total
	}
	for name, tt := range map[string]struct {
		stream scenario.Stream
		share  func(n int) float64
	}{
		"uniform": {scenario.Stream{Keys: scenario.KeysUniform, Space: space}, func(int) float64 { return 1.0 / space }},
		"zipf":    {scenario.Stream{Keys: scenario.KeysZipf, Space: space, Exponent: 1.3}, func(n int) float64 { return zipf[n] }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := arrival.NewDraw(&tt.stream, seeded(t))
			const first = 10
			var found, want [first + 1]float64
			for n := range space {
				want[min(n, first)] += tt.share(n) * draws
			}
			for i := range draws {
				n := d.Next(time.Duration(i))
				if n >= space {
					t.Fatalf("event %d of %d", n, space)
				}
				found[min(n, first)]++
			}
			chi := 0.0
			for i := range found {
				chi += (found[i] - want[i]) * (found[i] - want[i]) / want[i]
			}
			if chi > 50 { // 10 degrees of freedom: one of three million runs
				t.Errorf("chi-square %v: found %v, want %v", chi, found, want)
			}
			if d.Settled(24*time.Hour) != 0 {
				t.Error("an event that can be drawn again was settled")
			}
		})
	}
}

func TestOneEvent(t *testing.T) {
	t.Parallel()
	for _, keys := range []scenario.Keys{scenario.KeysUniform, scenario.KeysZipf} {
		d := arrival.NewDraw(&scenario.Stream{Keys: keys, Space: 1, Exponent: 1.1}, 1)
		for range 1000 {
			if n := d.Next(0); n != 0 {
				t.Fatalf("%s: event %d of one", keys, n)
			}
		}
	}
}

// TestSettled: what is settled is never drawn again, whatever share, lag and rate;
// and what is remembered has a bound.
func TestSettled(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(seeded(t), 1))
	for range 10 {
		stream := scenario.Stream{Keys: scenario.KeysFresh}
		if rng.IntN(4) > 0 {
			stream.Duplicates = scenario.Duplicates{Share: rng.Float64() * 0.99, Lag: time.Duration(1+rng.IntN(300)) * time.Second}
		}
		d := arrival.NewDraw(&stream, rng.Uint64())
		at, settled, most, kept := time.Duration(0), uint64(0), uint64(0), uint64(0)
		for range 10_000 {
			at += time.Duration(rng.ExpFloat64() * float64(100*time.Millisecond))
			if rng.IntN(20) == 0 {
				n := d.Settled(at - time.Duration(rng.IntN(int(10*time.Second)))) // some wait
				if n < settled {
					t.Fatalf("settled %d, and then %d", settled, n)
				}
				settled = n
				kept = max(kept, most-settled)
			}
			n := d.Next(at)
			if n < settled {
				t.Fatalf("%+v: event %d came at %v, and all below %d were settled", stream.Duplicates, n, at, settled)
			}
			most = max(most, n+1)
		}
		// Ten a second, of the lag and two minutes, twice at most.
		if bound := 2.5 * 10 * (stream.Duplicates.Lag + 2*time.Minute + 10*time.Second).Seconds(); float64(kept) > bound {
			t.Errorf("%+v: %d of %d events are kept, want %v at most", stream.Duplicates, kept, most, bound)
		}
		if settled == 0 && stream.Duplicates.Share < 0.9 {
			t.Errorf("%+v: nothing was ever settled", stream.Duplicates)
		}
	}
}

func TestEvents(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, prefix := range []string{"lt-12345678-00-00-", "lt-12345678-00-01-", "lt-12345678-01-00-", "lt-87654321-00-00-"} {
		e := arrival.NewEvents(prefix, 5, 40, 32, 64)
		for _, n := range []uint64{0, 1, 35, 36, 1 << 20, 1 << 40} {
			id := e.ID(n)
			if len(id) != 40 || seen[id] {
				t.Errorf("%q has %d bytes, or is there twice", id, len(id))
			}
			seen[id] = true
		}
	}
	if id := arrival.NewEvents("lt-12345678-00-00-", 5, 33, 0, 0).ID(1); len(id) != 33 {
		t.Errorf("the shortest ID has %d bytes: %q", len(id), id)
	}
	if id := arrival.NewEvents("a", 5, 512, 0, 0).ID(math.MaxUint64); len(id) < 512 || id == arrival.NewEvents("a", 5, 512, 0, 0).ID(math.MaxUint64/36) {
		t.Errorf("the largest number: %q", id)
	}
}

// TestBytes: digests and results follow from their event, and from nothing else.
func TestBytes(t *testing.T) {
	t.Parallel()
	a, b := arrival.NewEvents("a-", 5, 40, 32, 100), arrival.NewEvents("b-", 5, 64, 32, 100)
	seen := map[string]bool{}
	for n := range uint64(100) {
		if string(a.Digest(n)) != string(b.Digest(n)) || string(a.Result(n, 7)) != string(b.Result(n, 7)) {
			t.Fatal("one event, one seed, two contents")
		}
		for _, x := range [][]byte{a.Digest(n), a.Result(n, 7), a.Result(n, 8)} {
			if seen[string(x)] || len(x) != 32 && len(x) != 100 {
				t.Fatalf("%x is there twice, or too long", x)
			}
			seen[string(x)] = true
		}
	}
	none := arrival.NewEvents("", 5, 0, 0, 0)
	if none.Digest(1) != nil || none.Result(1, 1) != nil {
		t.Error("something of no length")
	}
	if string(arrival.NewEvents("", 6, 0, 32, 0).Digest(1)) == string(a.Digest(1)) {
		t.Error("two seeds, one digest")
	}
}
