//go:build !race

package advise

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/claim"
)

const day = 24 * time.Hour

// ages builds a histogram of redelivery ages from alternating counts and ages.
func ages(pairs ...any) (a Ages) {
	for i := 0; i < len(pairs); i += 2 {
		for range pairs[i].(int) {
			a.Note(pairs[i+1].(time.Duration))
		}
	}
	return a
}

// Bucket 0 holds ages below 1 s, and bucket n starts at 2^(n-1) s. Bucket 27 has no upper limit.
func TestAgeBucketsDoubleInWidthWithoutGaps(t *testing.T) {
	t.Parallel()
	for age, want := range map[time.Duration]int{
		-time.Hour: 0, 0: 0, time.Second - 1: 0, time.Second: 1, 2*time.Second - 1: 1, 2 * time.Second: 2,
		400 * day: 26, 1<<26*time.Second - 1: 26, 1 << 26 * time.Second: 27, 10 * 366 * day: 27,
	} {
		n := Bucket(age)
		if n != want {
			t.Errorf("%v is in bucket %d, want %d", age, n, want)
		}
		if age >= 0 && (age < Lower(n) || age >= Upper(n)) {
			t.Errorf("%v is not within %v-%v", age, Lower(n), Upper(n))
		}
	}
	for n := 1; n < Buckets; n++ {
		if Lower(n) != Upper(n-1) {
			t.Errorf("bucket %d begins at %v, and the one before ends at %v", n, Lower(n), Upper(n-1))
		}
	}
}

func TestHistogramBoundsQuantilesAndCountsBeyondAnAge(t *testing.T) {
	t.Parallel()
	a := ages(990, 3*time.Second, 9, 10*time.Second, 1, 5*time.Hour)
	// A quantile is the upper bound of its bucket (2-4 s, 8-16 s), or the oldest age if that is lower.
	for q, want := range map[float64]time.Duration{
		0.5: 4 * time.Second, 0.99: 4 * time.Second, 0.991: 16 * time.Second, 0.999: 16 * time.Second, 0.9991: 5 * time.Hour, 1: 5 * time.Hour,
	} {
		if got := a.Quantile(q); got != want {
			t.Errorf("quantile %v = %v, want %v", q, got, want)
		}
	}
	if got := new(Ages).Quantile(0.5); got != 0 {
		t.Errorf("median of an empty histogram = %v, want 0", got)
	}
	// Beyond returns a lower and an upper bound, because a bucket can contain the given age.
	for d, want := range map[time.Duration][2]uint64{
		time.Second: {1000, 1000}, 3 * time.Second: {10, 1000}, 9 * time.Second: {1, 10},
		time.Hour: {1, 1}, 5*time.Hour - 1: {1, 1}, 5 * time.Hour: {0, 0}, day: {0, 0},
	} {
		if least, most := a.Beyond(d); least != want[0] || most != want[1] {
			t.Errorf("Beyond(%v) = at least %d and at most %d, want %v", d, least, most, want)
		}
	}
}

// Each case starts from a 4 h redelivery window and 8 h of retention. Watched is the length of the
// observation, and Upstream is the window that the broker's settings imply. Late counts duplicates
// after the window, and TooOld holds how far rejected events were past the retention.
//
// A shorter window is twice the 99.9th percentile of at least 1,000 samples, and must save a
// quarter. A longer one covers the latest event. Windows between an hour and a day are rounded up
// to 15 minutes, and the advised retention is twice the window.
func TestAdviceFitsTheWindowToObservedRedeliveries(t *testing.T) {
	t.Parallel()
	enough := ages(1000, 3*time.Minute)
	for _, c := range []struct {
		name       string
		observed   Observation
		verdict    Verdict
		window     time.Duration
		retention  time.Duration
		reasonPart string
	}{
		{"NoObservations", Observation{}, NotEnough, 4 * time.Hour, 8 * time.Hour, "observed (0)"},
		{"OneSampleShort", Observation{Ages: ages(999, time.Minute), Watched: 9 * day}, NotEnough, 4 * time.Hour, 8 * time.Hour, "observed (999)"},
		{"ObservedForLessThanOneWindow", Observation{Ages: enough, Watched: 4*time.Hour - 1}, NotEnough, 4 * time.Hour, 8 * time.Hour, "one full window"},
		{"Shorten", Observation{Ages: enough, Watched: 4 * time.Hour}, Shorten, 6 * time.Minute, 12 * time.Minute, "99.9th percentile"},
		{"NotBelowTheUpstreamWindow", Observation{Ages: enough, Watched: day, Upstream: 2 * time.Hour}, Shorten, 2 * time.Hour, 4 * time.Hour, "99.9th percentile"},
		{"NotBelowTheOldestRedelivery", Observation{Ages: ages(9999, 3*time.Minute, 1, 2*time.Hour), Watched: day}, Shorten, 2 * time.Hour, 4 * time.Hour, "the latest after 2h"},
		{"SavingTooSmall", Observation{Ages: ages(1000, 91*time.Minute), Watched: day}, Keep, 4 * time.Hour, 8 * time.Hour, "fits"},
		{"UpstreamWindowFits", Observation{Ages: enough, Watched: day, Upstream: 4 * time.Hour}, Keep, 4 * time.Hour, 8 * time.Hour, "fits"},
		{"UpstreamWindowIsLonger", Observation{Upstream: 5 * time.Hour}, Lengthen, 5 * time.Hour, 10 * time.Hour, "settings"},
		{"OneLate", Observation{Ages: ages(1, 4*time.Hour+time.Second), Late: 1}, Lengthen, 4*time.Hour + 15*time.Minute, 8*time.Hour + 30*time.Minute, "arrived after the window"},
		{"OneTooOld", Observation{TooOld: ages(1, time.Minute)}, Lengthen, 8*time.Hour + 15*time.Minute, 16*time.Hour + 30*time.Minute, "TOO_OLD"},
		{"CappedAtWindowMax", Observation{TooOld: ages(1, 400*day)}, Lengthen, claim.WindowMax, 2 * claim.WindowMax, "TOO_OLD"},
		{"AtTheWindow", Observation{Ages: ages(1000, 4*time.Hour), Watched: day}, Keep, 4 * time.Hour, 8 * time.Hour, "fits"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.observed.Window, c.observed.Retention = 4*time.Hour, 8*time.Hour
			a := Of(&c.observed)
			if a.Verdict != c.verdict || a.Window != c.window || a.Retention != c.retention || !strings.Contains(a.Why, c.reasonPart) {
				t.Errorf("advice = %v, window %v, retention %v, reason %q; want %v, %v, %v, reason containing %q",
					a.Verdict, a.Window, a.Retention, a.Why, c.verdict, c.window, c.retention, c.reasonPart)
			}
		})
	}
}

func TestAdviceNotesMissingUpstreamAndEventTimes(t *testing.T) {
	t.Parallel()
	o := Observation{Ages: ages(1000, time.Minute), Watched: day, Window: 4 * time.Hour, Retention: 8 * time.Hour}
	if notes := Of(&o).Notes; len(notes) != 2 || !strings.Contains(notes[0], "upstream") || !strings.Contains(notes[1], "event_time") {
		t.Errorf("notes = %q, want one about upstream and one about event_time", notes)
	}
	o.EventTimes, o.Upstream = true, time.Hour
	if notes := Of(&o).Notes; len(notes) != 0 {
		t.Errorf("notes = %q, want none when both inputs are present", notes)
	}
}

// An older redelivery, a TOO_OLD claim or a longer upstream window must not shorten
// the recommended window. That window must also cover the oldest redelivery and the upstream window.
func TestLaterRedeliveriesNeverShortenTheAdvisedWindow(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	r := rand.New(rand.NewPCG(seed, 1))
	draw := func(most time.Duration) time.Duration { return time.Duration(r.Int64N(int64(most))) >> r.IntN(20) }
	for range 20_000 {
		o := Observation{Window: claim.WindowMin + draw(300*day), Watched: draw(400 * day), EventTimes: true}
		o.Retention = o.Window + draw(o.Window)
		noteRedelivery := func(age time.Duration) {
			if o.Ages.Note(age); age > o.Window {
				o.Late++
			}
		}
		if r.IntN(2) == 0 {
			o.Upstream = claim.WindowMin + draw(300*day)
		}
		for n := r.IntN(3); n > 0; n-- {
			o.Ages.Counts[Bucket(draw(o.Window))] += uint64(r.IntN(2000))
		}
		for i, n := range o.Ages.Counts {
			if n > 0 {
				o.Ages.Max = min(Upper(i)-1, o.Window)
			}
		}
		before := Of(&o)
		checkBounds := func(what string, a Advice) {
			t.Helper()
			if a.Window < o.Upstream || a.Verdict != NotEnough && a.Window < min(o.Ages.Max, claim.WindowMax) || a.Retention < a.Window || a.Window > claim.WindowMax {
				t.Fatalf("seed %d: %s: advice %+v is out of bounds for observation %+v", seed, what, a, o)
			}
		}
		checkBounds("before", before)
		what := "an older redelivery"
		switch r.IntN(3) {
		case 0:
			if o.Ages.Total() < SamplesMin {
				continue // one more sample could reach SamplesMin and allow a shorter window
			}
			noteRedelivery(o.Ages.Max + draw(o.Window))
		case 1:
			what = "a claim that was too old"
			o.TooOld.Note(draw(100 * day))
		case 2:
			what = "a longer upstream window"
			o.Upstream += draw(300 * day)
			o.Upstream = min(o.Upstream, claim.WindowMax)
		}
		after := Of(&o)
		checkBounds(what, after)
		if after.Window < before.Window {
			t.Fatalf("seed %d: %s shortened the window to %v from %v: %+v", seed, what, after.Window, before.Window, o)
		}
	}
}

func TestRoundUpIsMonotoneAndNeverRoundsDown(t *testing.T) {
	t.Parallel()
	last := time.Duration(0)
	for d := time.Duration(0); d < 3*day; d += 333 * time.Millisecond {
		got := roundUp(d)
		if got < d || got < last {
			t.Fatalf("roundUp(%v) = %v, want at least the input and the previous result %v", d, got, last)
		}
		last = got
	}
}
