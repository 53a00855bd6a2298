package window

import (
	"cmp"
	"math"
	"time"

	"github.com/warifu/warifu/internal/format"
)

// Webhook describes an HTTP sender's retry schedule, as either a list of delays or exponential
// backoff.
type Webhook struct {
	// Delays lists the delay before each retry.
	Delays []time.Duration
	// Exponential backoff starts at Initial and grows by Factor (default 2), up to DelayMax if set.
	Initial  time.Duration
	Factor   float64
	DelayMax time.Duration
	// Attempts includes the first attempt. It is required for exponential backoff.
	Attempts int
	// AttemptTimeout is how long the sender waits for a response. It defaults to 30 s, which few
	// senders exceed.
	AttemptTimeout time.Duration
	// Resend is how long after the event a manual resend can restart the schedule. 0 means never.
	Resend time.Duration
}

const (
	webhookTimeoutDefault = 30 * time.Second
	webhookTimeoutMax     = time.Hour
	webhookFactorDefault  = 2
	webhookFactorMax      = 1000
	webhookAttemptsMax    = 1000

	// webhookURL is the source shown to the user for the retry delays. Many senders follow this
	// specification.
	webhookURL = "https://www.standardwebhooks.com/"
	// webhookExampleURL is cited as an example of a sender that documents its delays and timeouts.
	webhookExampleURL = "https://docs.svix.com/retries"
)

func (w Webhook) terms(b *builder) {
	b.Upstream = "HTTP webhook"
	w.AttemptTimeout = b.orDefault("attempt_timeout", w.AttemptTimeout, webhookTimeoutDefault)
	delays := w.delays()
	attempts := len(delays) + 1
	b.addTerm("delays", sum(delays), webhookURL, "%s between %s", format.Plural(len(delays), "delay", "delays"), format.Plural(attempts, "attempt", "attempts"))
	b.addTerm("attempts", times(attempts, w.AttemptTimeout), webhookExampleURL,
		"%s × %s; each attempt can run until its timeout before the next delay starts",
		format.Plural(attempts, "attempt", "attempts"), Text(w.AttemptTimeout))
	if w.Resend > 0 {
		b.addTerm("manual resend", w.Resend, "declared", "the latest time of a manual resend, which restarts the retry schedule")
	} else {
		b.warn("resend is not set, so the window does not cover manual resends")
	}
}

func (w Webhook) check(b *builder) {
	b.checkOptional("attempt_timeout", w.AttemptTimeout, time.Millisecond, webhookTimeoutMax)
	b.checkOptional("resend", w.Resend, time.Second, durationMax)
	b.checkOptional("initial", w.Initial, time.Millisecond, durationMax)
	b.checkOptional("delay_max", w.DelayMax, time.Millisecond, durationMax)
	b.checkCount("attempts", w.Attempts, webhookAttemptsMax)
	b.checkList("delays", w.Delays, 0)
	switch formula := w.Initial > 0 || w.Factor != 0 || w.DelayMax > 0 || w.Attempts > 0; {
	case formula && len(w.Delays) > 0:
		b.reject("delays", "cannot be combined with initial, factor, delay_max or attempts")
	case !formula && len(w.Delays) == 0:
		b.reject("delays", "missing; give the sender's list of delays, or initial and attempts (use attempts 1 for a sender that never retries)")
	case formula && w.Attempts == 0:
		b.reject("attempts", "missing; give the total number of attempts, because unlimited retries have no window")
	case formula && w.Initial == 0 && w.Attempts > 1:
		b.reject("initial", "missing; give the delay before the first retry")
	}
	if w.Factor != 0 && !(w.Factor >= 1 && w.Factor <= webhookFactorMax) { // also rejects NaN
		b.reject("factor", "%v is not within 1-%d", w.Factor, webhookFactorMax)
	}
}

func (w Webhook) delays() []time.Duration {
	if len(w.Delays) > 0 {
		return w.Delays
	}
	most, factor := cmp.Or(w.DelayMax, math.MaxInt64), cmp.Or(w.Factor, webhookFactorDefault)
	out := make([]time.Duration, w.Attempts-1)
	next := float64(w.Initial)
	for i := range out {
		// Compare as floats, because the uncapped delay may overflow a Duration.
		out[i] = most
		if next < float64(most) {
			out[i] = time.Duration(next)
		}
		next *= factor
	}
	return out
}
