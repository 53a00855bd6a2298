package quota

import (
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Token bucket parameters.
const (
	// BurstDefault sets a bucket's capacity: the tokens that the tenant earns in this time. A
	// tenant has a bucket for requests and one for batch items. The item bucket always fits a full
	// batch.
	BurstDefault = 2 * time.Second
	// DebtMax limits how far a bucket can be overdrawn by calls that are charged but never
	// rejected, such as completions. The debt is repaid within this time.
	DebtMax = 10 * time.Second
	// RateMax caps rate limits, so that the token arithmetic cannot overflow.
	RateMax = 100_000_000
)

// token is one whole token in fixed point. A rate of 1/s adds one unit per nanosecond, so refills
// need no rounding.
const token = int64(time.Second)

// bucket is a token bucket that can go into debt. The zero value fills up on first use.
type bucket struct {
	tokens int64 // fixed point; negative while in debt
	at     time.Duration
	rate   int64 // tokens per second at the last refill; 0 means unlimited
}

// bucketLimit is a rate in tokens per second and a capacity in fixed point.
type bucketLimit struct{ rate, burst int64 }

// newBucketLimit returns the limit for a rate, with a capacity of at least minBurst tokens.
func newBucketLimit(rate, minBurst int64) bucketLimit {
	rate = min(rate, RateMax)
	return bucketLimit{rate: rate, burst: max(rate*int64(BurstDefault/time.Second), minBurst) * token}
}

func requestLimit(l *Limits) bucketLimit { return newBucketLimit(l.Requests, 1) }
func itemLimit(l *Limits) bucketLimit    { return newBucketLimit(l.Items, claim.BatchItemsMax) }

func (l bucketLimit) debtMax() int64 { return l.rate * int64(DebtMax) }

// refill adds the tokens earned so far at the previous rate, and then adopts the given limit.
func (b *bucket) refill(now time.Duration, limit bucketLimit) {
	if b.rate == 0 { // the bucket is new or was unlimited
		b.tokens, b.at, b.rate = limit.burst, now, limit.rate
		return
	}
	if elapsed := int64(now - b.at); elapsed > 0 {
		if missing := limit.burst - b.tokens; elapsed > missing/b.rate {
			b.tokens = max(b.tokens, limit.burst)
		} else {
			b.tokens += elapsed * b.rate
		}
		b.at = now
	}
	b.tokens = max(min(b.tokens, limit.burst), -limit.debtMax())
	b.rate = limit.rate
}

// take takes up to n whole tokens and returns how many it got.
func (b *bucket) take(n int64) int64 {
	got := min(n, max(b.tokens, 0)/token)
	b.tokens -= got * token
	return got
}

// charge takes n tokens even if they are not available, up to the debt limit.
func (b *bucket) charge(n int64, limit bucketLimit) {
	n = min(n, (b.tokens+limit.debtMax())/token+1) // cap n so that n*token cannot overflow
	b.tokens = max(b.tokens-n*token, -limit.debtMax())
}

// wait returns the time until n tokens are available or the bucket is full.
func (b *bucket) wait(n int64, limit bucketLimit) time.Duration {
	missing := min(n, limit.burst/token)*token - b.tokens
	if missing <= 0 {
		return 0
	}
	return time.Duration((missing + limit.rate - 1) / limit.rate)
}

// waitForOne returns the time until a token is available, or 0 if there is no limit.
func (b *bucket) waitForOne(now time.Duration, limit int64, s bucketLimit) time.Duration {
	if limit <= 0 {
		return 0
	}
	b.refill(now, s)
	return b.wait(1, s)
}
