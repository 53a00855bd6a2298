package warifu

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/internal/transport"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	// consumersMax is how many consumers' policies are kept and refreshed.
	consumersMax = 256
	// policyIdle is how long an unused policy stays cached. It is long, so that a rarely used
	// consumer still has its policy during an outage.
	policyIdle = time.Hour
	// refreshJitter is how early a policy refresh may start, as a fraction of the refresh interval.
	refreshJitter = 0.25
	// policyBackoffMin is the first delay after a failed fetch. It doubles up to refreshDefault.
	policyBackoffMin = time.Second
)

// policyCache holds the policies of the consumers in use. One goroutine per consumer refreshes its
// policy, so a slow fetch does not delay the others.
type policyCache struct {
	rpc          warifuv1connect.ClaimServiceClient
	clientPolicy FailurePolicy
	uncached     Policy // applies to consumers beyond consumersMax
	timeout      time.Duration
	log          *slog.Logger
	running      *sync.WaitGroup

	ctx  context.Context //nolint:containedctx // canceled by Client.Close
	stop context.CancelFunc

	writeMu sync.Mutex
	entries atomic.Pointer[map[string]*policyEntry] // copy-on-write
}

type policyEntry struct {
	used       atomic.Bool // set by claims, cleared at each refresh
	last       atomic.Pointer[fetchedPolicy]
	firstFetch chan struct{} // closed when the first fetch succeeds or fails
	failures   int           // consecutive failed fetches; owned by refreshLoop
}

// fetchedPolicy is the server's policy, or the client's fallback if err is set or no fetch has
// finished. The fallback has an empty Version.
type fetchedPolicy struct {
	policy Policy
	err    *Error
}

func newPolicyCache(c *Client, cfg *config) *policyCache {
	p := &policyCache{rpc: c.requests.conn.RPC, clientPolicy: cfg.failure, timeout: cfg.timeout, log: cfg.logger, running: &c.background}
	p.uncached = p.fallback("")
	p.ctx, p.stop = context.WithCancel(context.Background())
	p.entries.Store(&map[string]*policyEntry{})
	return p
}

// use returns a consumer's entry, creating it if needed, and marks it as used. It does not wait for
// a fetch. It returns nil if the cache is full.
func (p *policyCache) use(consumer string) *policyEntry {
	entry, ok := (*p.entries.Load())[consumer]
	if !ok {
		return p.add(consumer)
	}
	if !entry.used.Load() { // writing only on a change avoids cache-line contention
		entry.used.Store(true)
	}
	return entry
}

func (p *policyCache) add(consumer string) *policyEntry {
	if len(*p.entries.Load()) >= consumersMax {
		return nil
	}
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	old := *p.entries.Load()
	if entry := old[consumer]; entry != nil || len(old) >= consumersMax {
		return entry
	}
	consumer = strings.Clone(consumer) // do not keep a larger backing string alive
	entry := &policyEntry{firstFetch: make(chan struct{})}
	entry.last.Store(&fetchedPolicy{p.fallback(consumer), nil})
	entry.used.Store(true)
	next := maps.Clone(old)
	next[consumer] = entry
	p.entries.Store(&next)
	p.running.Go(func() { p.refreshLoop(consumer, entry) })
	return entry
}

// evict removes an entry, unless a claim has just used it.
func (p *policyCache) evict(consumer string, entry *policyEntry) bool {
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	if entry.used.Load() {
		return false
	}
	next := maps.Clone(*p.entries.Load())
	delete(next, consumer)
	p.entries.Store(&next)
	return true
}

// refreshLoop refreshes one policy until it is evicted or the client closes.
func (p *policyCache) refreshLoop(consumer string, entry *policyEntry) {
	wait := p.refresh(consumer, entry)
	close(entry.firstFetch)
	usedAt := time.Now()
	for backoff.Sleep(p.ctx, wait) == nil {
		if entry.used.Swap(false) {
			usedAt = time.Now()
		}
		if time.Since(usedAt) >= policyIdle && p.evict(consumer, entry) {
			return
		}
		wait = p.refresh(consumer, entry)
	}
}

// refresh fetches the policy and returns the delay before the next fetch. A transient error keeps
// the last known policy, and a rejection switches to the client's fallback.
func (p *policyCache) refresh(consumer string, entry *policyEntry) time.Duration {
	policy, after, err := p.fetch(p.ctx, consumer)
	if err == nil {
		entry.failures = 0
		entry.last.Store(&fetchedPolicy{policy, nil})
		return refreshDelay(after, rand.Float64())
	}
	if entry.failures == 0 {
		p.log.WarnContext(p.ctx, "warifu: failed to fetch a consumer policy", "consumer", consumer, "error", err)
	}
	last := entry.last.Load()
	if !err.indeterminate() || last.policy.Version == "" {
		// A consumer last known as FAIL_CLOSED keeps failing closed.
		policy.OnUnavailable = effectivePolicy(policy.OnUnavailable, last.policy.OnUnavailable)
		entry.last.Store(&fetchedPolicy{policy, err})
	}
	wait := backoff.Exponential(policyBackoffMin, refreshDefault, entry.failures)
	entry.failures++
	return refreshDelay(wait, rand.Float64())
}

// refreshDelay shortens the interval d by 12.5-25%, so that the new policy arrives within d.
func refreshDelay(d time.Duration, jitter float64) time.Duration {
	return d - time.Duration(float64(d)*refreshJitter*(1+jitter)/2)
}

// fetch requests the policy and its refresh interval once. On error it returns the fallback.
func (p *policyCache) fetch(ctx context.Context, consumer string) (Policy, time.Duration, *Error) {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	var (
		policy  Policy
		after   time.Duration
		callErr *Error
	)
	r, err := p.rpc.GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: consumer})
	if err != nil {
		callErr = fromRPCError(opPolicy, err)
	} else {
		policy, after, callErr = readPolicy(consumer, r)
	}
	if callErr != nil {
		callErr.NotApplied = true // a read changes nothing
		return p.fallback(consumer), 0, callErr
	}
	policy.OnUnavailable = effectivePolicy(p.clientPolicy, policy.OnUnavailable)
	return policy, after, nil
}

// get returns a consumer's policy, waiting for its first fetch if necessary. A cached policy is
// returned even if ctx is done.
func (p *policyCache) get(ctx context.Context, consumer string) (Policy, *Error) {
	entry := p.use(consumer)
	if entry == nil {
		policy, _, err := p.fetch(ctx, consumer)
		return policy, err
	}
	select {
	case <-entry.firstFetch:
	default:
		select {
		case <-entry.firstFetch:
		case <-ctx.Done():
			return entry.last.Load().policy, errorOf(transport.FromContext(ctx, opPolicy, false))
		}
	}
	last := entry.last.Load()
	return last.policy, last.err
}

// awaitingPolicy reports whether the policy is still unknown and may turn out to be FAIL_OPEN. It
// is false after the server has denied the fetch.
func (p *policyCache) awaitingPolicy(entry *policyEntry) bool {
	if entry == nil || p.clientPolicy == FailClosed {
		return false
	}
	last := entry.last.Load()
	return last.policy.Version == "" && (last.err == nil || last.err.indeterminate())
}

// currentAfterFetch returns the policy in effect. A client configured to fail open first waits for
// the initial fetch, which runs concurrently with the first claim and may reveal that the consumer
// must fail closed.
func (p *policyCache) currentAfterFetch(ctx context.Context, entry *policyEntry) *Policy {
	if entry != nil && p.clientPolicy == FailOpen {
		select {
		case <-entry.firstFetch:
		case <-ctx.Done():
		}
	}
	return p.current(entry)
}

// current returns the policy in effect, which the caller must not modify. A nil entry stands for a
// consumer that is not cached.
func (p *policyCache) current(entry *policyEntry) *Policy {
	if entry == nil {
		return &p.uncached
	}
	return &entry.last.Load().policy
}

// fallback returns the policy to assume until the server's is known.
func (p *policyCache) fallback(consumer string) Policy {
	return Policy{Consumer: consumer, OnUnavailable: effectivePolicy(p.clientPolicy, AsDeclared), Hold: true}
}
