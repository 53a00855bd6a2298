package warifu

import (
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

// The budget of resends, in items: one token for each call that is sent again,
// however many travel together. First sends are free, so a budget that ran dry
// fills again as soon as anything succeeds.
const (
	// budgetTokens is what a client has that has done nothing lately.
	budgetTokens = 10
	// budgetRatio is what one success earns.
	budgetRatio = 0.1
	// budgetDecay is how long earnings beyond budgetTokens last: under steady
	// traffic the budget comes to budgetRatio of that time's calls. So a request
	// of many calls whose reply was lost can be sent again by a busy client,
	// while an outage longer than budgetMemory is never made much worse.
	budgetDecay = 10 * time.Second
	// reserveShare: completions may use half as much again when the rest is
	// spent. A claim that is not sent again is redelivered; a completion that is
	// lost costs a second effect.
	reserveFraction = 0.5
	// reserveRefillRate is what comes back to the reserve each second by itself:
	// where all workers wait to complete, nothing else would find out that the
	// server is back.
	reserveRefillRate = 0.1
	// What a resend costs. Who did not answer in time is busy: another send
	// adds to what it is busy with.
	costPlain   = 1
	costTimeout = 2
)

// tokenBucket holds tokens. It is pure: time comes in with each call.
type tokenBucket struct {
	fraction   float64 // of all that a whole budget has and earns
	refillRate float64 // per second
	tokens     float64
	updatedAt  time.Time
}

// advance forgets what was earned long ago, and adds what trickles in.
func (p *tokenBucket) advance(now time.Time) {
	floor, passed := p.fraction*budgetTokens, max(0, now.Sub(p.updatedAt))
	if over := p.tokens - floor; over > 0 {
		p.tokens = floor + over*math.Exp(-float64(passed)/float64(budgetDecay))
	} else {
		p.tokens = min(floor, p.tokens+p.refillRate*passed.Seconds())
	}
	p.updatedAt = now
}

func (p *tokenBucket) earn(successes int) { p.tokens += p.fraction * budgetRatio * float64(successes) }

func (p *tokenBucket) spend(cost float64) bool {
	if p.tokens < cost {
		return false
	}
	p.tokens -= cost
	return true
}

// budgetState is the pure part of a budget.
type budgetState struct{ shared, reserve tokenBucket }

func newBudgetState() budgetState {
	return budgetState{
		shared:  tokenBucket{fraction: 1, tokens: budgetTokens},
		reserve: tokenBucket{fraction: reserveFraction, tokens: reserveFraction * budgetTokens, refillRate: reserveRefillRate},
	}
}

// record accounts for one request: for the calls it carried that succeeded, and
// for those that failed, in order, whether they may be sent again.
func (t *budgetState) record(now time.Time, succeeded int, failed []*Error) {
	t.advance(now)
	t.shared.earn(succeeded)
	t.reserve.earn(succeeded)
	for _, e := range failed {
		e.retryable = e.retryable && t.spend(now, e)
	}
}

func (t *budgetState) advance(now time.Time) {
	t.shared.advance(now)
	t.reserve.advance(now)
}

// spend pays for sending the failed call again.
func (t *budgetState) spend(now time.Time, e *Error) bool {
	t.advance(now)
	return t.shared.spend(retryCost(e)) || e.Op == opComplete && t.reserve.spend(retryCost(e))
}

func retryCost(e *Error) float64 {
	if e.Code == codeTimeout {
		return costTimeout
	}
	return costPlain
}

// retryBudget is shared by all calls of a client.
type retryBudget struct {
	// retryAfterMax is the longest that a call waits because the server asks for it.
	// Who is told to come back later than that is not sent again, and must not
	// spend what others could be sent again for.
	retryAfterMax time.Duration

	mu struct {
		sync.Mutex
		tokens       budgetState
		successCount int64 // requests with a success in them
	}
}

func newRetryBudget(retryAfterMax time.Duration) *retryBudget {
	b := &retryBudget{retryAfterMax: retryAfterMax}
	b.mu.tokens = newBudgetState()
	return b
}

// record is as of tokens. Those that failed together also come back at the same
// point of their back-off, so that they meet in one request again.
func (b *retryBudget) record(succeeded int, failed []*Error) {
	for _, e := range failed {
		e.retryable = e.retryable && e.RetryAfter <= b.retryAfterMax
	}
	b.mu.Lock()
	b.mu.tokens.record(time.Now(), succeeded, failed)
	if succeeded > 0 {
		b.mu.successCount++
	}
	b.mu.Unlock()
	jitter := rand.Float64()
	for _, e := range failed {
		e.jitter = jitter
	}
}

func (b *retryBudget) spend(e *Error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.tokens.spend(time.Now(), e)
}

// successCount changes whenever anything succeeds.
func (b *retryBudget) successCount() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.successCount
}
