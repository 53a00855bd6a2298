// Package advise says from what was seen of redeliveries whether a consumer's
// window is right. It is arithmetic alone: no clock, no I/O.
//
// It is careful in one direction. A window that is too long costs space; one that
// is too short has an event act again. So one redelivery that came too late is
// enough to ask for more, and asking for less takes many, over a whole window, and
// twice the headroom. What was not seen may still come: where the settings of the
// upstream are known, no shorter window than theirs is recommended.
//
// Redeliveries that come after a key was forgotten, without an event time, look
// like new events, here as everywhere: nobody can see them.
package advise

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/storage/claim"
)

// What has to be known before less is recommended.
const (
	// SamplesMin is how many redeliveries: of fewer, the largest in a thousand
	// means nothing.
	SamplesMin = 1000
	// WindowsMin is for how many windows they were watched.
	WindowsMin = 1
	// Headroom is what the age that all but a thousandth keep to is multiplied with.
	Headroom = 2
	// shortenShare is the part of the window that a shorter one may have at most:
	// a change that saves less is not worth it.
	shortenShare = 0.75
)

// Observation is what was seen of one consumer under one policy.
type Observation struct {
	Ages Ages // of redeliveries that were answered DUPLICATE, from the first claim
	// Late is how many of them came after the window: exact.
	Late uint64
	// TooOld is how far beyond the horizon events were that were answered TOO_OLD.
	TooOld Ages
	// Watched is since when.
	Watched time.Duration

	Window, Retention time.Duration // in force
	// Upstream is the window of the upstream's settings; 0: not known.
	Upstream time.Duration
	// EventTimes: claims without one are refused, so that what comes after it was
	// forgotten is seen.
	EventTimes bool
}

// Verdict is what to do about a window.
type Verdict uint8

// The verdicts.
const (
	NotEnough Verdict = iota // was seen to say anything: keep it
	Keep
	Shorten // it may be shorter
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

// Advice is a verdict, and what it is made of.
type Advice struct {
	Verdict           Verdict
	Window, Retention time.Duration // recommended; those in force where nothing is to change
	P50, P99, P999    time.Duration // at most
	Why               string
	Notes             []string
}

// Of judges an observation.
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

// exceedsWindow reports whether more comes than the window allows for.
func (o *Observation) exceedsWindow() bool {
	return o.Late > 0 || o.TooOld.Total() > 0 || o.Upstream > o.Window
}

// lengthen recommends a window with everything that was seen in it. The headroom
// is the second window of the retention.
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

// shorten recommends less where that is worth it: never less than what was seen.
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

// defaultRetention is the retention that goes with a window.
func defaultRetention(w time.Duration) time.Duration {
	r, _ := window.Retain(w, 0) // refuses only what somebody wants
	return r.Value
}

// roundUp makes a length of time that people would write. A longer one never
// becomes the shorter.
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
