// Package advise recommends a redelivery window from observed redeliveries. It uses no clock or
// I/O.
//
// A window that is too long wastes space, but one that is too short lets events run twice. One late
// redelivery is therefore enough to recommend a longer window. Recommending a shorter one needs
// many samples, observed for at least one full window. The result is never below the window
// required by the settings of the upstream (the broker or webhook sender), if those are known.
//
// A redelivery that has no event time and arrives after its record expired looks like a new event,
// so it cannot be observed.
package advise

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/storage/claim"
)

// Conditions for recommending a shorter window.
const (
	// SamplesMin is the fewest redeliveries that give a meaningful 99.9th percentile.
	SamplesMin = 1000
	// WindowsMin is the shortest observation period, in windows.
	WindowsMin = 1
	// Headroom is the safety factor: a shorter window is at least this many times the 99.9th
	// percentile of redelivery age.
	Headroom = 2
	// A shorter window is recommended only if it is at most this fraction of the current window.
	shortenShare = 0.75
)

// Observation holds one consumer's redelivery statistics under one policy.
type Observation struct {
	Ages Ages // time from the first claim to each DUPLICATE
	// Late is the exact number of duplicates that arrived after the window.
	Late uint64
	// TooOld records how far each TOO_OLD event exceeded the age limit.
	TooOld Ages
	// Watched is the length of the observation period.
	Watched time.Duration

	Window, Retention time.Duration // the current policy
	// Upstream is the window computed from the upstream's settings, or 0 if unknown.
	Upstream time.Duration
	// EventTimes is true if the policy requires event times, which makes redeliveries visible even
	// after their records expire.
	EventTimes bool
}

// Verdict is the recommended action.
type Verdict uint8

// The verdicts.
const (
	NotEnough Verdict = iota // too little data; keep the window
	Keep
	Shorten
	Lengthen
)

var verdictNames = [...]string{"NOT_ENOUGH", "KEEP", "SHORTEN", "LENGTHEN"}

// String is the verdict's name.
func (v Verdict) String() string {
	if int(v) < len(verdictNames) {
		return verdictNames[v]
	}
	return "UNKNOWN"
}

// Advice is a recommendation with its evidence.
type Advice struct {
	Verdict           Verdict
	Window, Retention time.Duration // recommended values, which may equal the current ones
	P50, P99, P999    time.Duration // upper bounds on the percentiles of redelivery age
	Why               string
	Notes             []string
}

// Of returns the advice for an observation.
func Of(o *Observation) Advice {
	a := Advice{
		Verdict: Keep, Window: o.Window, Retention: o.Retention,
		P50: o.Ages.Quantile(0.5), P99: o.Ages.Quantile(0.99), P999: o.Ages.Quantile(0.999),
	}
	switch {
	case o.exceedsWindow():
		a.lengthen(o)
	case o.Ages.Total() < SamplesMin:
		a.Verdict = NotEnough
		a.Why = fmt.Sprintf("too few redeliveries were observed (%d); a recommendation needs at least %d", o.Ages.Total(), SamplesMin)
	case o.Watched < WindowsMin*o.Window:
		a.Verdict = NotEnough
		a.Why = fmt.Sprintf("redeliveries were observed for %s; a recommendation needs one full window of %s",
			window.Text(o.Watched.Truncate(time.Second)), window.Text(o.Window))
	default:
		a.shorten(o)
	}
	if o.Upstream == 0 && a.Verdict == Shorten {
		a.Notes = append(a.Notes,
			"the upstream may redeliver later than observed so far; give its window to keep the recommendation at or above it")
	}
	if !o.EventTimes {
		a.Notes = append(a.Notes, "event_time is optional for this consumer; "+
			"a redelivery without it that arrives after its record expired is granted as new and is not counted here")
	}
	return a
}

func (o *Observation) exceedsWindow() bool {
	return o.Late > 0 || o.TooOld.Total() > 0 || o.Upstream > o.Window
}

// lengthen recommends a window that covers every observed delay. It adds no headroom, because the
// recommended retention, twice the window, already provides some.
func (a *Advice) lengthen(o *Observation) {
	a.Verdict = Lengthen
	need := max(o.Window+time.Second, o.Upstream)
	switch {
	case o.TooOld.Total() > 0:
		a.Why = fmt.Sprintf("%d of the claims got TOO_OLD, up to %s past the age limit; either redeliveries arrive after their records expire, "+
			"or events are that old on first delivery",
			o.TooOld.Total(), window.Text(o.TooOld.Max.Truncate(time.Second)))
	case o.Late > 0:
		a.Why = fmt.Sprintf("%d of the redeliveries arrived after the window, up to %s after the first claim; "+
			"only the longer retention prevented a second run",
			o.Late, window.Text(o.Ages.Max.Truncate(time.Second)))
	default:
		a.Why = fmt.Sprintf("the upstream's settings require a window of %s", window.Text(o.Upstream))
	}
	if o.Late > 0 {
		need = max(need, o.Ages.Max)
	}
	if o.TooOld.Total() > 0 {
		need = max(need, o.Retention+o.TooOld.Max)
	}
	if a.Window = roundUp(need); a.Window > claim.WindowMax {
		a.Window = claim.WindowMax
		a.Notes = append(a.Notes, fmt.Sprintf(
			"the observed delays need a window of %s, but the maximum is %s; investigate why events arrive so late",
			window.Text(need.Truncate(time.Second)), window.Text(claim.WindowMax)))
	}
	a.Retention = max(o.Retention, defaultRetention(a.Window))
}

// shorten recommends a shorter window that still covers every observed delay, if the saving is
// large enough.
func (a *Advice) shorten(o *Observation) {
	enough := roundUp(max(Headroom*a.P999, o.Ages.Max, o.Upstream, claim.WindowMin))
	if float64(enough) > shortenShare*float64(o.Window) {
		a.Why = fmt.Sprintf("the window fits: the latest redelivery arrived %s after the first claim, and 99.9 %% arrived within %s",
			window.Text(o.Ages.Max.Truncate(time.Second)), window.Text(a.P999.Truncate(time.Second)))
		return
	}
	a.Verdict, a.Window, a.Retention = Shorten, enough, defaultRetention(enough)
	a.Why = fmt.Sprintf("99.9 %% of redeliveries arrived within %s and the latest after %s; "+
		"the recommended window covers the latest and %d times the 99.9th percentile",
		window.Text(a.P999.Truncate(time.Second)), window.Text(o.Ages.Max.Truncate(time.Second)), Headroom)
}

func defaultRetention(w time.Duration) time.Duration {
	r, _ := window.Retain(w, 0) // cannot fail for the default
	return r.Value
}

// roundUp rounds d up to a convenient unit for its size. A longer duration never rounds to less
// than a shorter one.
func roundUp(d time.Duration) time.Duration {
	grain := time.Second
	switch {
	case d > 24*time.Hour:
		grain = time.Hour
	case d > time.Hour:
		grain = 15 * time.Minute
	case d > time.Minute:
		grain = time.Minute
	}
	if rest := d % grain; rest > 0 {
		d += grain - rest
	}
	return d
}
