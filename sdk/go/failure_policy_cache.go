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
	"github.com/warifu/warifu/internal/backoff"
)

// Bounds of what is kept of policies.
const (
	// consumersMax is how many consumers' policies are kept and refreshed.
	consumersMax = 256
	// policyIdle is how long one is kept without a claim for its consumer: long
	// enough that one who is seldom claimed for has a policy when it is needed.
	policyIdle = time.Hour
	// refreshJitter: a policy is asked for again when all of its time but this
	// share or half of it has passed. The rest is for the answer to come in.
	refreshJitter = 0.25
	// policyBackoffMin is the first pause after a failure; each one is twice the one
	// before, up to the time that a policy may be used.
	policyBackoffMin = time.Second
)

// policyCache keeps the policies of the consumers that are claimed for. Each has a
// goroutine of its own that asks and asks again, so there is one question at a
// time for each, and one slow answer holds up no other.
type policyCache struct {
	rpc          warifuv1connect.ClaimServiceClient
	clientPolicy FailurePolicy
	uncached     Policy // of a consumer of whom nothing is kept
	timeout      time.Duration
	log          *slog.Logger
	running      *sync.WaitGroup

	ctx  context.Context //nolint:containedctx // the client's life, which Close ends
	stop context.CancelFunc

	writeMu sync.Mutex
	entries atomic.Pointer[map[string]*policyEntry] // replaced, never changed
}

// policyEntry is what is known of one consumer's policy.
type policyEntry struct {
	used       atomic.Bool // since it was last looked at
	last       atomic.Pointer[fetchedPolicy]
	firstFetch chan struct{} // closed when the first question was answered or failed
	failures   int           // in a row; of the goroutine that asks
}

// fetchedPolicy is the last policy that came, or the client's own and why it holds.
type fetchedPolicy struct {
	policy Policy
	err    *Error
}

func newPolicyCache(c *Client, cfg *config) *policyCache {
	p := &policyCache{rpc: c.rpc, clientPolicy: cfg.failure, timeout: cfg.timeout, log: cfg.logger, running: &c.background}
	p.uncached = p.fallback("")
	p.ctx, p.stop = context.WithCancel(context.Background())
	p.entries.Store(&map[string]*policyEntry{})
	return p
}

// use notes that a consumer is claimed for. It waits for nothing, and costs a
// look-up when the consumer is known. It returns nil when there are too many.
func (p *policyCache) use(consumer string) *policyEntry {
	entry, ok := (*p.entries.Load())[consumer]
	if !ok {
		return p.add(consumer)
	}
	if !entry.used.Load() { // most often it is, and then no cache line is fought for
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
	consumer = strings.Clone(consumer) // it may be a part of something large
	entry := &policyEntry{firstFetch: make(chan struct{})}
	entry.last.Store(&fetchedPolicy{p.fallback(consumer), nil})
	entry.used.Store(true)
	next := maps.Clone(old)
	next[consumer] = entry
	p.entries.Store(&next)
	p.running.Go(func() { p.refreshLoop(consumer, entry) })
	return entry
}

// evict drops a policy, unless its consumer was claimed for in this moment.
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

// refreshLoop asks for one consumer's policy as long as the consumer is claimed for.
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

// refresh asks once and returns when to ask again. The last known policy holds
// while nobody can be asked; who is told no knows nothing any more.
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
		// Who was told to be closed, and is told nothing any more, stays closed.
		policy.OnUnavailable = effectivePolicy(policy.OnUnavailable, last.policy.OnUnavailable)
		entry.last.Store(&fetchedPolicy{policy, err})
	}
	wait := backoff.Exponential(policyBackoffMin, refreshDefault, entry.failures)
	entry.failures++
	return refreshDelay(wait, rand.Float64())
}

// refreshDelay returns d less a share of it, for a spread in [0,1): never more than
// d, and never all of it, because the answer takes time as well.
func refreshDelay(d time.Duration, jitter float64) time.Duration {
	return d - time.Duration(float64(d)*refreshJitter*(1+jitter)/2)
}

// fetch makes one try. With an error the policy is the client's own.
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
		callErr.NotApplied = true // there was nothing to apply
		return p.fallback(consumer), 0, callErr
	}
	policy.OnUnavailable = effectivePolicy(p.clientPolicy, policy.OnUnavailable)
	return policy, after, nil
}

// get waits for the first answer, unless it is there: then it is also had by a
// caller whose context has ended.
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
			return entry.last.Load().policy, contextError(ctx, opPolicy, false)
		}
	}
	last := entry.last.Load()
	return last.policy, last.err
}

// awaitingPolicy reports whether a consumer may turn out to be FAIL_OPEN: nothing is known
// of its policy yet. Who was refused it is not told later either.
func (p *policyCache) awaitingPolicy(entry *policyEntry) bool {
	if entry == nil || p.clientPolicy == FailClosed {
		return false
	}
	last := entry.last.Load()
	return last.policy.Version == "" && (last.err == nil || last.err.indeterminate())
}

// currentAfterFetch is inForce for who found that nobody can be asked. A client that is open by
// itself first has the answer to its question, or knows that there is none: the two
// were asked side by side, and one that is about to learn that a consumer is closed
// could still have been told.
func (p *policyCache) currentAfterFetch(ctx context.Context, entry *policyEntry) *Policy {
	if entry != nil && p.clientPolicy == FailOpen {
		select {
		case <-entry.firstFetch:
		case <-ctx.Done():
		}
	}
	return p.current(entry)
}

// current returns the policy in force as far as it is known now, for what use
// returned. It is not to be changed.
func (p *policyCache) current(entry *policyEntry) *Policy {
	if entry == nil {
		return &p.uncached
	}
	return &entry.last.Load().policy
}

// fallback is the policy of a consumer of whom nothing was learned.
func (p *policyCache) fallback(consumer string) Policy {
	return Policy{Consumer: consumer, OnUnavailable: effectivePolicy(p.clientPolicy, AsDeclared), Hold: true}
}
