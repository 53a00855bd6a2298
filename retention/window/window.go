// Package window works out how long a message can be redelivered, from the
// settings of whatever delivers it: a redelivery window, as the sum of terms that
// each say why they are there. It is arithmetic alone: no clock, no I/O.
//
// The window begins with the first delivery, and is an upper bound. Where a broker
// counts from somewhere earlier, such as the moment a message was sent, its whole
// period is taken. Where the settings give no bound, the window is refused, with
// the setting that is missing: a guess would be a promise that nobody made.
package window

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Term is one part of a window, or one that was weighed and not taken.
type Term struct {
	Name  string
	Value time.Duration
	// Counted terms add up to the window. Of two that bound the same thing, the
	// longer one is here for comparison.
	Counted bool
	// Why says what the value is made of, and why it counts or does not.
	Why string
	// Source is where the rule is documented: a URL, or a name in this project.
	Source string
}

// Window is how long after its first delivery a message can come again.
type Window struct {
	Upstream string
	Terms    []Term
	// Total is the sum of the counted terms, within claim.WindowMin and
	// claim.WindowMax.
	Total time.Duration
	// Warnings are what the settings do not say and the window depends on.
	Warnings []string
}

// Settings are those of one kind of upstream.
type Settings interface {
	// check refuses what is missing, out of its range or without bound.
	check(d *builder)
	// terms names the upstream and adds its terms and warnings, of settings that
	// were not refused.
	terms(d *builder)
}

// SettingError is a setting that is missing, out of its range or without bound.
// Of returns all of them at once, joined.
type SettingError struct {
	// Setting is the name as it is in the API: message_retention.
	Setting string
	// Why says what is wrong and what to set.
	Why string
}

func (e *SettingError) Error() string { return e.Setting + ": " + e.Why }

// Of works out the window. Every error in it is a *SettingError.
func Of(s Settings) (Window, error) {
	d := &builder{}
	if s.check(d); len(d.errs) == 0 {
		s.terms(d)
		d.finish()
	}
	if err := errors.Join(d.errs...); err != nil {
		return Window{}, err
	}
	return d.Window, nil
}

// Explicit is a window that somebody knows already.
type Explicit time.Duration

func (e Explicit) check(d *builder) {
	d.checkRange("duration", time.Duration(e), claim.WindowMin, claim.WindowMax)
}

func (e Explicit) terms(d *builder) {
	d.Upstream = "explicit duration"
	d.addTerm("declared window", time.Duration(e), "", "as given")
}

// builder is a window under way.
type builder struct {
	Window
	errs []error
}

func (d *builder) reject(setting, format string, args ...any) {
	d.errs = append(d.errs, &SettingError{Setting: setting, Why: fmt.Sprintf(format, args...)})
}

func (d *builder) warn(format string, args ...any) {
	d.Warnings = append(d.Warnings, fmt.Sprintf(format, args...))
}

func (d *builder) addTerm(name string, value time.Duration, source, format string, args ...any) {
	d.Terms = append(d.Terms, Term{Name: name, Value: value, Counted: true, Why: fmt.Sprintf(format, args...), Source: source})
}

// addUncounted keeps a term that does not count.
func (d *builder) addUncounted(name string, value time.Duration, source, format string, args ...any) {
	d.Terms = append(d.Terms, Term{Name: name, Value: value, Why: "not counted: " + fmt.Sprintf(format, args...), Source: source})
}

func (d *builder) checkRange(setting string, value, least, most time.Duration) {
	if value < least || value > most {
		d.reject(setting, "%s is not within %s-%s", Text(value), Text(least), Text(most))
	}
}

// checkOptional is within for a setting that may be left out, as 0.
func (d *builder) checkOptional(setting string, value, least, most time.Duration) {
	if value != 0 {
		d.checkRange(setting, value, least, most)
	}
}

// checkList refuses a list once, however long it is and whatever is wrong with it.
func (d *builder) checkList(setting string, values []time.Duration, least time.Duration) {
	if len(values) > listMax {
		d.reject(setting, "has %d values; the limit is %d", len(values), listMax)
		return
	}
	for _, v := range values {
		if v < least || v > durationMax {
			d.reject(setting, "%s is not within %s-%s", Text(v), Text(least), Text(durationMax))
			return
		}
	}
}

func (d *builder) checkCount(setting string, value, most int) {
	if value < 0 || value > most {
		d.reject(setting, "%d is not within 0-%d", value, most)
	}
}

// orDefault is a setting's value, or the broker's own default with a warning:
// what is not looked up may be set to something else.
func (d *builder) orDefault(setting string, value, fallback time.Duration) time.Duration {
	if value != 0 {
		return value
	}
	d.warn("%s is not set; assuming %s", setting, Text(fallback))
	return fallback
}

// finish adds up, and keeps the total within what a consumer may declare.
func (d *builder) finish() {
	largest := Term{}
	for _, t := range d.Terms {
		if t.Counted {
			d.Total = add(d.Total, t.Value)
			if t.Value > largest.Value {
				largest = t
			}
		}
	}
	switch {
	case d.Total > claim.WindowMax:
		d.reject("window", "exceeds the maximum of %s; the largest term is %q at %s, so reduce that first",
			Text(claim.WindowMax), largest.Name, Text(largest.Value))
	case d.Total < claim.WindowMin:
		d.warn("the settings add up to %s, so the minimum window of %s applies", Text(d.Total), Text(claim.WindowMin))
		d.addTerm("shortest window", claim.WindowMin-d.Total, "claim.WindowMin", "raises the window to the minimum of %s", Text(claim.WindowMin))
		d.Total = claim.WindowMin
	}
}

// add and times stop at the largest duration instead of wrapping: whatever
// reaches it is refused by finish.
func add(a, b time.Duration) time.Duration {
	if a > math.MaxInt64-b {
		return math.MaxInt64
	}
	return a + b
}

func times(n int, d time.Duration) time.Duration {
	if d > 0 && int64(n) > math.MaxInt64/int64(d) {
		return math.MaxInt64
	}
	return time.Duration(n) * d
}

func sum(ds []time.Duration) (total time.Duration) {
	for _, d := range ds {
		total = add(total, d)
	}
	return total
}

// Bounds of settings that no broker bounds lower.
const (
	// durationMax bounds single settings, so that messages name the setting and
	// not the sum.
	durationMax = claim.WindowMax
	// listMax bounds lists of delays, countMax numbers of tries.
	listMax  = 100
	countMax = 1_000_000
)
