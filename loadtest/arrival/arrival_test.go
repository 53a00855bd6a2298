package arrival_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/arrival"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// randomSeed returns a new seed for each run, and logs it.
func randomSeed(t *testing.T) uint64 {
	t.Helper()
	return testseed.New(t)
}

// Counts per window must have a mean and a variance of rate × window, and the gaps must
// be exponential (Kolmogorov-Smirnov). The bounds fail by chance less than once in a
// million runs.
func TestPoissonScheduleHasPoissonStatistics(t *testing.T) {
	t.Parallel()
	const rate, windows = 1000.0, 400
	const window = 50 * time.Millisecond
	s := arrival.NewSchedule(rate, scenario.ArrivalsPoisson, randomSeed(t))
	counts := make([]float64, windows)
	var gaps []float64
	last := time.Duration(0)
	for s.Peek() < windows*window {
		counts[s.Peek()/window]++
		gaps = append(gaps, (s.Peek() - last).Seconds())
		last = s.Peek()
		s.Take()
	}
	mean, variance := 0.0, 0.0
	for _, n := range counts {
		mean += n / windows
	}
	for _, n := range counts {
		variance += (n - mean) * (n - mean) / (windows - 1)
	}
	want := rate * window.Seconds()
	if math.Abs(mean-want) > 5.5*math.Sqrt(want/windows) {
		t.Errorf("%v arrivals in %v on average, want %v", mean, window, want)
	}
	if ratio := variance / mean; math.Abs(ratio-1) > 5.5*math.Sqrt(2.0/windows) {
		t.Errorf("variance is %v of the mean, want 1", ratio)
	}
	if d := ksDistance(gaps, func(x float64) float64 { return 1 - math.Exp(-rate*x) }); d > 2.7/math.Sqrt(float64(len(gaps))) {
		t.Errorf("KS distance of the gaps from an exponential distribution = %v, want at most 2.7/sqrt(n)", d)
	}
}

// ksDistance returns the Kolmogorov-Smirnov distance between samples and a distribution.
func ksDistance(samples []float64, cdf func(float64) float64) float64 {
	const bins = 200
	counts := make([]float64, bins+1)
	for _, x := range samples {
		counts[min(bins, int(cdf(x)*bins))]++
	}
	most, below := 0.0, 0.0
	for i := range bins {
		below += counts[i] / float64(len(samples))
		most = max(most, math.Abs(below-float64(i+1)/bins))
	}
	return most
}

func TestEvenScheduleDoesNotDrift(t *testing.T) {
	t.Parallel()
	s := arrival.NewSchedule(3, scenario.ArrivalsEven, 1)
	for n := int64(1); n <= 300_000; n++ {
		if n%3 == 0 && s.Peek() != time.Duration(n/3)*time.Second {
			t.Fatalf("arrival %d is due at %v, want %ds", n, s.Peek(), n/3)
		}
		s.Take()
	}
}

func TestSeedDeterminesTheSchedule(t *testing.T) {
	t.Parallel()
	a, b, c := arrival.NewSchedule(10, scenario.ArrivalsPoisson, 7), arrival.NewSchedule(10, scenario.ArrivalsPoisson, 7), arrival.NewSchedule(10, scenario.ArrivalsPoisson, 8)
	same := 0
	for range 100 {
		if a.Peek() != b.Peek() {
			t.Fatal("two schedules with the same seed differ")
		}
		if a.Peek() == c.Peek() {
			same++
		}
		a.Take()
		b.Take()
		c.Take()
	}
	if same > 0 {
		t.Errorf("schedules with different seeds share %d arrival times, want 0", same)
	}
}

// Draw.Next returns an event's number. New events are numbered in order, so a lower
// number is a duplicate.
func TestDuplicatesHaveTheGivenShareAndUniformAgesWithinTheLag(t *testing.T) {
	t.Parallel()
	const lag, arrivals, every = time.Second, 100_000, time.Millisecond
	d := arrival.NewDraw(&scenario.Stream{Keys: scenario.KeysFresh, Duplicates: scenario.Duplicates{Share: 0.4, Lag: lag}}, randomSeed(t))
	var firstSeen []time.Duration
	var ages []float64
	for i := range arrivals {
		at := time.Duration(i) * every
		switch n := d.Next(at); {
		case n == uint64(len(firstSeen)):
			firstSeen = append(firstSeen, at)
		case n > uint64(len(firstSeen)):
			t.Fatalf("event %d came before event %d", n, len(firstSeen))
		default:
			age := at - firstSeen[n]
			if age > lag || age < 0 {
				t.Fatalf("event %d was repeated after %v, want within %v", n, age, lag)
			}
			if at > lag { // earlier ages cannot span the whole lag
				ages = append(ages, age.Seconds())
			}
		}
	}
	share := 1 - float64(len(firstSeen))/arrivals
	// The tolerance is 5.5 standard errors. The variance of one draw is 0.4 × 0.6 = 0.24.
	if math.Abs(share-0.4) > 5.5*math.Sqrt(0.24/arrivals) {
		t.Errorf("share of duplicates = %v, want 0.4", share)
	}
	if far := ksDistance(ages, func(x float64) float64 { return x / lag.Seconds() }); far > 0.02 {
		t.Errorf("KS distance of the ages from a uniform distribution = %v, want at most 0.02", far)
	}
}

// The chi-square test has a bin for each of the first ten events, and one for the rest.
func TestEventFrequenciesFollowTheKeyDistribution(t *testing.T) {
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
			d := arrival.NewDraw(&tt.stream, randomSeed(t))
			const first = 10
			var found, want [first + 1]float64
			for n := range space {
				want[min(n, first)] += tt.share(n) * draws
			}
			for i := range draws {
				n := d.Next(time.Duration(i))
				if n >= space {
					t.Fatalf("drew event %d, want one below %d", n, space)
				}
				found[min(n, first)]++
			}
			chi := 0.0
			for i := range found {
				chi += (found[i] - want[i]) * (found[i] - want[i]) / want[i]
			}
			if chi > 50 { // 10 degrees of freedom: one of three million runs
				t.Errorf("chi-square = %v, want at most 50: counts %v, expected %v", chi, found, want)
			}
			if d.Settled(24*time.Hour) != 0 {
				t.Error("Settled > 0, want 0: any event of a fixed key space can be drawn again")
			}
		})
	}
}

func TestKeySpaceOfOneAlwaysDrawsEventZero(t *testing.T) {
	t.Parallel()
	for _, keys := range []scenario.Keys{scenario.KeysUniform, scenario.KeysZipf} {
		d := arrival.NewDraw(&scenario.Stream{Keys: keys, Space: 1, Exponent: 1.1}, 1)
		for range 1000 {
			if n := d.Next(0); n != 0 {
				t.Fatalf("%s: drew event %d, want 0", keys, n)
			}
		}
	}
}

// Settled returns the number below which no event will be drawn again, so that callers
// can discard those events. It must also keep pace, to bound their memory.
func TestSettledEventsAreNeverDrawnAgain(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(randomSeed(t), 1))
	for range 10 {
		stream := scenario.Stream{Keys: scenario.KeysFresh}
		if rng.IntN(4) > 0 {
			stream.Duplicates = scenario.Duplicates{Share: rng.Float64() * 0.99, Lag: time.Duration(1+rng.IntN(300)) * time.Second}
		}
		d := arrival.NewDraw(&stream, rng.Uint64())
		at, settled, drawn, kept := time.Duration(0), uint64(0), uint64(0), uint64(0)
		for range 10_000 {
			at += time.Duration(rng.ExpFloat64() * float64(100*time.Millisecond))
			if rng.IntN(20) == 0 {
				n := d.Settled(at - time.Duration(rng.IntN(int(10*time.Second)))) // the caller may lag by up to 10 s
				if n < settled {
					t.Fatalf("Settled went back from %d to %d", settled, n)
				}
				settled = n
				kept = max(kept, drawn-settled)
			}
			n := d.Next(at)
			if n < settled {
				t.Fatalf("%+v: event %d came at %v, and all below %d were settled", stream.Duplicates, n, at, settled)
			}
			drawn = max(drawn, n+1)
		}
		// Ten events arrive each second. Draw keeps them for the lag, a grace period of two minutes
		// and the caller's 10 s. The factor of 2.5 allows for discarding them in batches.
		if bound := 2.5 * 10 * (stream.Duplicates.Lag + 2*time.Minute + 10*time.Second).Seconds(); float64(kept) > bound {
			t.Errorf("%+v: %d of %d events are kept, want %v at most", stream.Duplicates, kept, drawn, bound)
		}
		if settled == 0 && stream.Duplicates.Share < 0.9 {
			t.Errorf("%+v: nothing was ever settled", stream.Duplicates)
		}
	}
}

func TestEventIDsAreUniqueAndHaveTheGivenLength(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, prefix := range []string{"lt-12345678-00-00-", "lt-12345678-00-01-", "lt-12345678-01-00-", "lt-87654321-00-00-"} {
		e := arrival.NewEvents(prefix, 5, 40, 32, 64) // seed, then the sizes of ID, digest and result
		for _, n := range []uint64{0, 1, 35, 36, 1 << 20, 1 << 40} {
			id := e.ID(n)
			if len(id) != 40 || seen[id] {
				t.Errorf("ID %q has %d bytes, want a unique ID of 40", id, len(id))
			}
			seen[id] = true
		}
	}
	if id := arrival.NewEvents("lt-12345678-00-00-", 5, 33, 0, 0).ID(1); len(id) != 33 {
		t.Errorf("ID has %d bytes, want the minimum of 33: %q", len(id), id)
	}
	if id := arrival.NewEvents("a", 5, 512, 0, 0).ID(math.MaxUint64); len(id) < 512 || id == arrival.NewEvents("a", 5, 512, 0, 0).ID(math.MaxUint64/36) {
		t.Errorf("ID of the largest event number = %q, want a unique ID of at least 512 bytes", id)
	}
}

// The ID's prefix and length do not matter. A result also depends on the fencing token,
// which is Result's second argument.
func TestDigestsAndResultsDependOnSeedAndEventNumber(t *testing.T) {
	t.Parallel()
	a, b := arrival.NewEvents("a-", 5, 40, 32, 100), arrival.NewEvents("b-", 5, 64, 32, 100)
	seen := map[string]bool{}
	for n := range uint64(100) {
		if string(a.Digest(n)) != string(b.Digest(n)) || string(a.Result(n, 7)) != string(b.Result(n, 7)) {
			t.Fatal("the same seed and event number gave different digests or results")
		}
		for _, x := range [][]byte{a.Digest(n), a.Result(n, 7), a.Result(n, 8)} {
			if seen[string(x)] || len(x) != 32 && len(x) != 100 {
				t.Fatalf("got %x, want a unique value of 32 or 100 bytes", x)
			}
			seen[string(x)] = true
		}
	}
	none := arrival.NewEvents("", 5, 0, 0, 0)
	if none.Digest(1) != nil || none.Result(1, 1) != nil {
		t.Error("a digest or result of size 0 is not nil")
	}
	if string(arrival.NewEvents("", 6, 0, 32, 0).Digest(1)) == string(a.Digest(1)) {
		t.Error("different seeds gave the same digest")
	}
}
