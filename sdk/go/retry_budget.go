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
	// budgetMemory is how long earnings beyond budgetTokens last: under steady
	// traffic the budget comes to budgetRatio of that time's calls. So a request
	// of many calls whose reply was lost can be sent again by a busy client,
	// while an outage longer than budgetMemory is never made much worse.
	budgetMemory = 10 * time.Second
	// reserveShare: completions may use half as much again when the rest is
	// spent. A claim that is not sent again is redelivered; a completion that is
	// lost costs a second effect.
	reserveShare = 0.5
	// reserveTrickle is what comes back to the reserve each second by itself:
	// where all workers wait to complete, nothing else would find out that the
	// server is back.
	reserveTrickle = 0.1
	// What a resend costs. Who did not answer in time is busy: another send
	// adds to what it is busy with.
	costPlain   = 1
	costTimeout = 2
)

// purse holds tokens. It is pure: time comes in with each call.
type purse struct {
	share   float64 // of all that a whole budget has and earns
	trickle float64 // per second
	left    float64
	aged    time.Time
}

// age forgets what was earned long ago, and adds what trickles in.
func (p *purse) age(now time.Time) {
	floor, passed := p.share*budgetTokens, max(0, now.Sub(p.aged))
	if over := p.left - floor; over > 0 {
		p.left = floor + over*math.Exp(-float64(passed)/float64(budgetMemory))
	} else {
		p.left = min(floor, p.left+p.trickle*passed.Seconds())
	}
	p.aged = now
}

func (p *purse) earn(successes int) { p.left += p.share * budgetRatio * float64(successes) }

func (p *purse) spend(cost float64) bool {
	if p.left < cost {
		return false
	}
	p.left -= cost
	return true
}

// tokens is the pure part of a budget.
type tokens struct{ shared, reserve purse }

func newTokens() tokens {
	return tokens{
		shared:  purse{share: 1, left: budgetTokens},
		reserve: purse{share: reserveShare, left: reserveShare * budgetTokens, trickle: reserveTrickle},
	}
}

// settle accounts for one request: for the calls it carried that succeeded, and
// for those that failed, in order, whether they may be sent again.
func (t *tokens) settle(now time.Time, succeeded int, failed []*Error) {
	t.age(now)
	t.shared.earn(succeeded)
	t.reserve.earn(succeeded)
	for _, e := range failed {
		e.again = e.again && t.spend(now, e)
	}
}

func (t *tokens) age(now time.Time) {
	t.shared.age(now)
	t.reserve.age(now)
}

// spend pays for sending the failed call again.
func (t *tokens) spend(now time.Time, e *Error) bool {
	t.age(now)
	return t.shared.spend(cost(e)) || e.Op == opComplete && t.reserve.spend(cost(e))
}

func cost(e *Error) float64 {
	if e.Code == codeTimeout {
		return costTimeout
	}
	return costPlain
}

// budget is shared by all calls of a client.
type budget struct {
	// patience is the longest that a call waits because the server asks for it.
	// Who is told to come back later than that is not sent again, and must not
	// spend what others could be sent again for.
	patience time.Duration

	mu struct {
		sync.Mutex
		tokens tokens
		alive  int64 // requests with a success in them
	}
}

func newBudget(patience time.Duration) *budget {
	b := &budget{patience: patience}
	b.mu.tokens = newTokens()
	return b
}

// settle is as of tokens. Those that failed together also come back at the same
// point of their back-off, so that they meet in one request again.
func (b *budget) settle(succeeded int, failed []*Error) {
	for _, e := range failed {
		e.again = e.again && e.RetryAfter <= b.patience
	}
	b.mu.Lock()
	b.mu.tokens.settle(time.Now(), succeeded, failed)
	if succeeded > 0 {
		b.mu.alive++
	}
	b.mu.Unlock()
	spread := rand.Float64()
	for _, e := range failed {
		e.spread = spread
	}
}

func (b *budget) spend(e *Error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.tokens.spend(time.Now(), e)
}

// alive changes whenever anything succeeds.
func (b *budget) alive() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.alive
}
