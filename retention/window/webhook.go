package window

import (
	"math"
	"time"
)

// Webhook is whoever posts events over HTTP, by its schedule of attempts: a list
// of delays, or a formula.
type Webhook struct {
	// Delays between one failure and the next attempt, one fewer than attempts.
	Delays []time.Duration
	// Initial is the first delay of the formula; each further one is Factor times
	// the last, and DelayMax at most (0: no limit). Factor is 2 when 0.
	Initial  time.Duration
	Factor   float64
	DelayMax time.Duration
	// Attempts are those of the formula, the first one included. Required there.
	Attempts int
	// AttemptTimeout is how long the sender waits for an answer. 30 s when 0:
	// senders differ, and few wait longer.
	AttemptTimeout time.Duration
	// Resend is how long after the event somebody can have it sent again by hand,
	// which begins the whole schedule anew. 0: nobody can.
	Resend time.Duration
}

const (
	webhookTimeoutDefault = 30 * time.Second
	webhookTimeoutMax     = time.Hour
	webhookFactorDefault  = 2
	webhookFactorMax      = 1000
	webhookAttemptsMax    = 1000

	// Senders publish schedules; this is the form that many of them follow.
	webhookAt = "https://www.standardwebhooks.com/"
	// This one documents list, time-outs and what each delay counts from.
	webhookExampleAt = "https://docs.svix.com/retries"
)

func (w Webhook) terms(d *builder) {
	d.Upstream = "HTTP webhook"
	w.AttemptTimeout = d.orDefault("attempt_timeout", w.AttemptTimeout, webhookTimeoutDefault)
	delays := w.delays()
	attempts := len(delays) + 1
	d.addTerm("delays", sum(delays), webhookAt, "%s between %s", plural(len(delays), "delay", "delays"), plural(attempts, "attempt", "attempts"))
	d.addTerm("attempts", times(attempts, w.AttemptTimeout), webhookExampleAt,
		"%s × %s; each attempt can run until its timeout before the next delay starts",
		plural(attempts, "attempt", "attempts"), Text(w.AttemptTimeout))
	if w.Resend > 0 {
		d.addTerm("manual resend", w.Resend, "declared", "the latest time of a manual resend, which restarts the retry schedule")
	} else {
		d.warn("resend is not set, so the window does not cover manual resends")
	}
}

func (w Webhook) check(d *builder) {
	d.checkOptional("attempt_timeout", w.AttemptTimeout, time.Millisecond, webhookTimeoutMax)
	d.checkOptional("resend", w.Resend, time.Second, durationMax)
	d.checkOptional("initial", w.Initial, time.Millisecond, durationMax)
	d.checkOptional("delay_max", w.DelayMax, time.Millisecond, durationMax)
	d.checkCount("attempts", w.Attempts, webhookAttemptsMax)
	d.checkList("delays", w.Delays, 0)
	switch formula := w.Initial > 0 || w.Factor != 0 || w.DelayMax > 0 || w.Attempts > 0; {
	case formula && len(w.Delays) > 0:
		d.reject("delays", "cannot be combined with initial, factor, delay_max or attempts")
	case !formula && len(w.Delays) == 0:
		d.reject("delays", "missing; give the sender's list of delays, or initial and attempts (use attempts 1 for a sender that never retries)")
	case formula && w.Attempts == 0:
		d.reject("attempts", "missing; give the total number of attempts, because unlimited retries have no window")
	case formula && w.Initial == 0 && w.Attempts > 1:
		d.reject("initial", "missing; give the delay before the first retry")
	}
	if w.Factor != 0 && !(w.Factor >= 1 && w.Factor <= webhookFactorMax) { // NaN as well
		d.reject("factor", "%v is not within 1-%d", w.Factor, webhookFactorMax)
	}
}

// delays are those of the list, or of the formula.
func (w Webhook) delays() []time.Duration {
	if len(w.Delays) > 0 {
		return w.Delays
	}
	most := w.DelayMax
	if most == 0 {
		most = math.MaxInt64
	}
	factor := w.Factor
	if factor == 0 {
		factor = webhookFactorDefault
	}
	out := make([]time.Duration, w.Attempts-1)
	next := float64(w.Initial)
	for i := range out {
		// From here on floats are not exact, and what they stand for is refused.
		out[i] = most
		if next < float64(most) {
			out[i] = time.Duration(next)
		}
		next *= factor
	}
	return out
}
