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
	// askAgainMin is the first pause after a failure; each one is twice the one
	// before, up to the time that a policy may be used.
	askAgainMin = time.Second
)

// policies keeps the policies of the consumers that are claimed for. Each has a
// goroutine of its own that asks and asks again, so there is one question at a
// time for each, and one slow answer holds up no other.
type policies struct {
	rpc     warifuv1connect.ClaimServiceClient
	client  FailurePolicy
	none    Policy // of a consumer of whom nothing is kept
	timeout time.Duration
	log     *slog.Logger
	running *sync.WaitGroup

	ctx  context.Context //nolint:containedctx // the client's life, which Close ends
	stop context.CancelFunc

	adding sync.Mutex
	known  atomic.Pointer[map[string]*knownPolicy] // replaced, never changed
}

// knownPolicy is what is known of one consumer's policy.
type knownPolicy struct {
	used     atomic.Bool // since it was last looked at
	last     atomic.Pointer[learned]
	first    chan struct{} // closed when the first question was answered or failed
	failures int           // in a row; of the goroutine that asks
}

// learned is the last policy that came, or the client's own and why it holds.
type learned struct {
	policy Policy
	err    *Error
}

func newPolicies(c *Client, cfg *config) *policies {
	p := &policies{rpc: c.rpc, client: cfg.failure, timeout: cfg.timeout, log: cfg.logger, running: &c.senders}
	p.none = p.unknown("")
	p.ctx, p.stop = context.WithCancel(context.Background())
	p.known.Store(&map[string]*knownPolicy{})
	return p
}

// use notes that a consumer is claimed for. It waits for nothing, and costs a
// look-up when the consumer is known. It returns nil when there are too many.
func (p *policies) use(consumer string) *knownPolicy {
	k, ok := (*p.known.Load())[consumer]
	if !ok {
		return p.add(consumer)
	}
	if !k.used.Load() { // most often it is, and then no cache line is fought for
		k.used.Store(true)
	}
	return k
}

func (p *policies) add(consumer string) *knownPolicy {
	if len(*p.known.Load()) >= consumersMax {
		return nil
	}
	p.adding.Lock()
	defer p.adding.Unlock()
	old := *p.known.Load()
	if k := old[consumer]; k != nil || len(old) >= consumersMax {
		return k
	}
	consumer = strings.Clone(consumer) // it may be a part of something large
	k := &knownPolicy{first: make(chan struct{})}
	k.last.Store(&learned{p.unknown(consumer), nil})
	k.used.Store(true)
	now := maps.Clone(old)
	now[consumer] = k
	p.known.Store(&now)
	p.running.Go(func() { p.keep(consumer, k) })
	return k
}

// forget drops a policy, unless its consumer was claimed for in this moment.
func (p *policies) forget(consumer string, k *knownPolicy) bool {
	p.adding.Lock()
	defer p.adding.Unlock()
	if k.used.Load() {
		return false
	}
	now := maps.Clone(*p.known.Load())
	delete(now, consumer)
	p.known.Store(&now)
	return true
}

// keep asks for one consumer's policy as long as the consumer is claimed for.
func (p *policies) keep(consumer string, k *knownPolicy) {
	pause := p.refresh(consumer, k)
	close(k.first)
	usedAt := time.Now()
	for backoff.Sleep(p.ctx, pause) == nil {
		if k.used.Swap(false) {
			usedAt = time.Now()
		}
		if time.Since(usedAt) >= policyIdle && p.forget(consumer, k) {
			return
		}
		pause = p.refresh(consumer, k)
	}
}

// refresh asks once and returns when to ask again. The last known policy holds
// while nobody can be asked; who is told no knows nothing any more.
func (p *policies) refresh(consumer string, k *knownPolicy) time.Duration {
	policy, after, err := p.ask(p.ctx, consumer)
	if err == nil {
		k.failures = 0
		k.last.Store(&learned{policy, nil})
		return jittered(after, rand.Float64())
	}
	if k.failures == 0 {
		p.log.WarnContext(p.ctx, "warifu: failed to fetch a consumer policy", "consumer", consumer, "error", err)
	}
	last := k.last.Load()
	if !err.open() || last.policy.Version == "" {
		// Who was told to be closed, and is told nothing any more, stays closed.
		policy.OnUnavailable = effective(policy.OnUnavailable, last.policy.OnUnavailable)
		k.last.Store(&learned{policy, err})
	}
	pause := backoff.Exponential(askAgainMin, refreshDefault, k.failures)
	k.failures++
	return jittered(pause, rand.Float64())
}

// jittered returns d less a share of it, for a spread in [0,1): never more than
// d, and never all of it, because the answer takes time as well.
func jittered(d time.Duration, spread float64) time.Duration {
	return d - time.Duration(float64(d)*refreshJitter*(1+spread)/2)
}

// ask makes one try. With an error the policy is the client's own.
func (p *policies) ask(ctx context.Context, consumer string) (Policy, time.Duration, *Error) {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	var (
		policy Policy
		after  time.Duration
		fault  *Error
	)
	r, err := p.rpc.GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: consumer})
	if err != nil {
		fault = failedCall(opPolicy, err)
	} else {
		policy, after, fault = readPolicy(consumer, r)
	}
	if fault != nil {
		fault.NotApplied = true // there was nothing to apply
		return p.unknown(consumer), 0, fault
	}
	policy.OnUnavailable = effective(p.client, policy.OnUnavailable)
	return policy, after, nil
}

// get waits for the first answer, unless it is there: then it is also had by a
// caller whose context has ended.
func (p *policies) get(ctx context.Context, consumer string) (Policy, *Error) {
	k := p.use(consumer)
	if k == nil {
		policy, _, err := p.ask(ctx, consumer)
		return policy, err
	}
	select {
	case <-k.first:
	default:
		select {
		case <-k.first:
		case <-ctx.Done():
			return k.last.Load().policy, ended(ctx, opPolicy, false)
		}
	}
	last := k.last.Load()
	return last.policy, last.err
}

// learning reports whether a consumer may turn out to be FAIL_OPEN: nothing is known
// of its policy yet. Who was refused it is not told later either.
func (p *policies) learning(k *knownPolicy) bool {
	if k == nil || p.client == FailClosed {
		return false
	}
	last := k.last.Load()
	return last.policy.Version == "" && (last.err == nil || last.err.open())
}

// settled is inForce for who found that nobody can be asked. A client that is open by
// itself first has the answer to its question, or knows that there is none: the two
// were asked side by side, and one that is about to learn that a consumer is closed
// could still have been told.
func (p *policies) settled(ctx context.Context, k *knownPolicy) *Policy {
	if k != nil && p.client == FailOpen {
		select {
		case <-k.first:
		case <-ctx.Done():
		}
	}
	return p.inForce(k)
}

// inForce returns the policy in force as far as it is known now, for what use
// returned. It is not to be changed.
func (p *policies) inForce(k *knownPolicy) *Policy {
	if k == nil {
		return &p.none
	}
	return &k.last.Load().policy
}

// unknown is the policy of a consumer of whom nothing was learned.
func (p *policies) unknown(consumer string) Policy {
	return Policy{Consumer: consumer, OnUnavailable: effective(p.client, AsDeclared), Hold: true}
}
