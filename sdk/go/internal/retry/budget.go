package retry

import (
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/sdk/go/internal/transport"
)

// The retry budget is a token bucket that limits the load on a failing server. Successful calls
// earn tokens and retries spend them; each call in a batch counts separately. First tries are free,
// so an empty budget refills as soon as calls succeed.
const (
	// budgetTokens is the initial balance. Any surplus above it decays over time.
	budgetTokens = 10
	// budgetRatio is the number of tokens that one success earns.
	budgetRatio = 0.1
	// budgetDecay is the time constant with which the surplus decays. A busy client has enough
	// recent tokens to retry a large failed batch, but adds little load during a long outage.
	budgetDecay = 10 * time.Second
	// reserveFraction is the relative size of a second bucket, the reserve, for completions only. A
	// failed claim just causes a redelivery, but a lost completion can repeat an effect.
	reserveFraction = 0.5
	// refillRate is the tokens per second that a bucket below its initial balance gains. The main one
	// gains them only before a success, so that a quiet client can pay for retries again after an
	// outage. The reserve always does. Otherwise a client whose workers are all waiting to complete
	// would stop retrying, and never discover that the server has recovered.
	refillRate = 0.1
	// A retry costs more after a timeout, because the server is probably overloaded.
	costPlain   = 1
	costTimeout = 2
	// A dead connection or a frozen server fails all of its calls together, and their retries go
	// elsewhere. The claims of one such wave in each freeWaveInterval are retried for free, or they could
	// fail open. A wave lasts for waveStart, and for a try's timeout once a call has succeeded.
	freeWaveInterval = 20 * time.Second
	waveStart        = 500 * time.Millisecond
)

var codeTimeout = connect.CodeDeadlineExceeded.String()

type tokenBucket struct {
	fraction  float64 // scales budgetTokens and budgetRatio
	tokens    float64
	updatedAt time.Time
}

// advance decays a balance above the initial one, and may refill a balance below it.
func (b *tokenBucket) advance(now time.Time, refill bool) {
	floor, passed := b.fraction*budgetTokens, max(0, now.Sub(b.updatedAt))
	if over := b.tokens - floor; over > 0 {
		b.tokens = floor + over*math.Exp(-float64(passed)/float64(budgetDecay))
	} else if refill {
		b.tokens = min(floor, b.tokens+refillRate*passed.Seconds())
	}
	b.updatedAt = now
}

func (b *tokenBucket) earn(successes int) { b.tokens += b.fraction * budgetRatio * float64(successes) }

func (b *tokenBucket) spend(cost float64) bool {
	if b.tokens < cost {
		return false
	}
	b.tokens -= cost
	return true
}

// budgetState is the retry budget without its lock and clock.
type budgetState struct {
	shared, reserve tokenBucket
	waveLength      time.Duration // a try's timeout
	waveAt          time.Time     // the first failure of the latest free wave
	recovered       bool          // a call has succeeded since then
}

func newBudgetState() budgetState {
	return budgetState{
		shared:  tokenBucket{fraction: 1, tokens: budgetTokens},
		reserve: tokenBucket{fraction: reserveFraction, tokens: reserveFraction * budgetTokens},
	}
}

// record credits a request's successful calls and charges for retrying its failed ones, in order.
// It clears Retryable on calls that the budget cannot pay for.
func (s *budgetState) record(now time.Time, succeeded int, failed []*transport.Failure) {
	s.advance(now, succeeded > 0)
	s.shared.earn(succeeded)
	s.reserve.earn(succeeded)
	s.recovered = s.recovered || succeeded > 0
	for _, e := range failed {
		e.Retryable = e.Retryable && (s.inFreeWave(now, e) || s.spend(now, e.Op, e.Code))
	}
}

func (s *budgetState) inFreeWave(now time.Time, e *transport.Failure) bool {
	unanswered := e.Code == codeTimeout || e.Reason == "" && !e.NotApplied
	if unanswered && now.Sub(s.waveAt) >= freeWaveInterval {
		s.waveAt, s.recovered = now, false
	}
	age := now.Sub(s.waveAt)
	return e.Op == transport.OpClaim && e.RetryAfter == 0 && age < s.waveLength && (s.recovered || age < waveStart)
}

func (s *budgetState) advance(now time.Time, succeeded bool) {
	s.shared.advance(now, succeeded)
	s.reserve.advance(now, true)
}

// spend pays for one retry and reports whether there were enough tokens.
func (s *budgetState) spend(now time.Time, op, code string) bool {
	s.advance(now, false)
	cost := float64(costPlain)
	if code == codeTimeout {
		cost = costTimeout
	}
	return s.shared.spend(cost) || op == transport.OpComplete && s.reserve.spend(cost)
}

// Budget limits the retries of all calls of a client.
type Budget struct {
	// A call with a RetryAfter above retryAfterMax is not retried and spends no tokens.
	retryAfterMax time.Duration

	mu struct {
		sync.Mutex
		tokens       budgetState
		successCount int64
	}
}

func newBudget(retryAfterMax, timeout time.Duration) *Budget {
	b := &Budget{retryAfterMax: retryAfterMax}
	b.mu.tokens = newBudgetState()
	b.mu.tokens.waveLength = timeout
	return b
}

// Record accounts for one request, and clears Retryable on the calls that it cannot pay for. The
// failed calls get the same backoff jitter, so that they are retried together and share a batch again.
func (b *Budget) Record(succeeded int, failed []*transport.Failure) {
	for _, e := range failed {
		e.Retryable = e.Retryable && e.RetryAfter <= b.retryAfterMax
	}
	b.mu.Lock()
	b.mu.tokens.record(time.Now(), succeeded, failed)
	if succeeded > 0 {
		b.mu.successCount++
	}
	b.mu.Unlock()
	jitter := rand.Float64()
	for _, e := range failed {
		e.Jitter = jitter
	}
}

// Spend pays for a resend outside [Retrier.Do], after a failure with the code.
func (b *Budget) Spend(op, code string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.tokens.spend(time.Now(), op, code)
}

// Successes counts the requests in which at least one call succeeded.
func (b *Budget) Successes() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.successCount
}
