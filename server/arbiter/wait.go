package arbiter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// pollMin keeps a lease that ends now, or a clock that lags, from becoming a
// busy loop.
const pollMin = time.Millisecond

// ClaimWait is ClaimOne, but while another attempt holds the key it waits, at
// most wait and at most claim.WaitMax, for the key to end, and asks afresh: a
// grant is always decided by the store at the moment it is made, and only for
// a caller that is still there. Where too many wait already it answers
// IN_PROGRESS at once.
//
// One goroutine per key looks at the store, when the key ends here, when the
// lease does, and at least every Config.Poll. What it finds answers all
// waiters that are not granted the key; of the others one at a time is let
// through, and one of those whose answer is to be remembered for longer.
//
// asking is called by this goroutine each time that it is about to ask the
// store: a grant was decided after its last call.
func (a *Arbiter) ClaimWait(ctx context.Context, req claim.Request, wait time.Duration, onQuery func()) Answered {
	query := func() Answered {
		onQuery()
		return a.claims.doOne(ctx, req)
	}
	wait = min(wait, claim.WaitMax)
	if wait <= 0 {
		return query()
	}
	w := a.waits.join(&req)
	if w == nil {
		return query()
	}
	defer a.waits.leave(w)
	timer := time.NewTimer(wait)
	defer timer.Stop()
	ans := query()
	for ans.Err == nil && ans.Decision == claim.HeldByOther {
		if !a.park(w, &ans.Answer) {
			return ans // going down: the caller asks elsewhere
		}
		select {
		case v := <-w.result:
			if v.Decision != claim.Undecided {
				return v
			}
			ans = a.waits.orLastSeen(ctx, w, query())
		case <-timer.C:
			return a.waits.orLastSeen(ctx, w, query())
		case <-ctx.Done():
			return Answered{Err: fmt.Errorf("claim: %w", notSent(ctx))}
		case <-a.waits.closing:
			return ans
		}
	}
	return ans
}

// orLastSeen replaces the failure of a waiter's repeated claim with IN_PROGRESS
// while the lease that it last saw is live. Otherwise the failure stays, marked
// so that it does not fail open.
func (ws *waitTable) orLastSeen(ctx context.Context, w *waiter, ans Answered) Answered {
	// With ErrKeySeen, the failed claim read something newer than the lease.
	if ans.Err == nil || errors.Is(ans.Err, ErrNotSent) || errors.Is(ans.Err, storage.ErrKeySeen) {
		return ans
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	left := w.leaseEnd.Sub(monotonic())
	if left <= 0 || ctx.Err() != nil {
		return Answered{Err: storage.KeySeen(ans.Err)}
	}
	return Answered{Answer: claim.Answer{Decision: claim.HeldByOther, RetryAfter: left, ExpiresAt: w.expiresAt}}
}

func monotonic() time.Time {
	return time.Now() //nolint:forbidigo // measures a wait, on the same clock as its timers
}

// waitTable keeps who waits for which key.
type waitTable struct {
	perKeyMax, max int
	closing        chan struct{}
	watches        sync.WaitGroup // one for each running watch
	keys           atomic.Int64   // len(mu.byKey), read without the lock
	refused, polls atomic.Int64

	mu struct {
		sync.Mutex
		closed bool
		count  int
		byKey  map[claim.Key]*watch
	}
}

// watch is a key somebody waits for. All but poke is guarded by waits.mu.
type watch struct {
	key     claim.Key
	wakeup  chan struct{} // one token: look now
	waiters []*waiter     // in order of arrival
	running bool          // its goroutine was started
}

// waiter is one long poll. All but verdict is guarded by waits.mu.
type waiter struct {
	watch *watch
	req   *claim.Request
	// result takes one answer; Undecided means that it is the waiter's turn
	// to ask the store.
	result     chan Answered
	parked     bool // waits; else it is asking the store itself
	hasTurn    bool // was let through, and the others stay until it leaves or waits again
	missedPoll bool // the watch looked while it was asking

	// The other attempt's lease and record expiry, as last read.
	leaseEnd  time.Time
	expiresAt claim.Time
}

// recordLease notes the latest decision. Only IN_PROGRESS has any lease left.
func (w *waiter) recordLease(a *claim.Answer) {
	w.leaseEnd, w.expiresAt = monotonic().Add(a.RetryAfter), a.ExpiresAt
}

func newWaitTable(perKeyMax, totalMax int) *waitTable {
	ws := &waitTable{perKeyMax: perKeyMax, max: totalMax, closing: make(chan struct{})}
	ws.mu.byKey = make(map[claim.Key]*watch)
	return ws
}

// join registers a waiter before it asks for the first time, so that no ending
// falls between the answer and the wait. Nil: too many wait.
func (ws *waitTable) join(req *claim.Request) *waiter {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	k := ws.mu.byKey[req.Key]
	if ws.mu.count >= ws.max || (k != nil && len(k.waiters) >= ws.perKeyMax) {
		ws.refused.Add(1)
		return nil
	}
	if k == nil {
		k = &watch{key: req.Key, wakeup: make(chan struct{}, 1)}
		ws.mu.byKey[req.Key] = k
		ws.keys.Add(1)
	}
	w := &waiter{watch: k, req: req, result: make(chan Answered, 1)}
	k.waiters = append(k.waiters, w)
	ws.mu.count++
	return w
}

// leave takes a waiter away. Its watch hears of it where it would otherwise
// wait for nobody, or for a turn that is over.
func (ws *waitTable) leave(w *waiter) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	k := w.watch
	if i := slices.Index(k.waiters, w); i >= 0 {
		k.waiters = slices.Delete(k.waiters, i, i+1)
	}
	ws.mu.count--
	switch {
	case len(k.waiters) == 0 && !k.running:
		ws.remove(k)
	case len(k.waiters) == 0 || w.hasTurn:
		k.wake()
	}
}

func (ws *waitTable) remove(k *watch) {
	delete(ws.mu.byKey, k.key)
	ws.keys.Add(-1)
}

// park marks a waiter as waiting and starts the watch of its key. False: the
// arbiter is closing.
func (a *Arbiter) park(w *waiter, held *claim.Answer) bool {
	ws, k, leaseLeft := a.waits, w.watch, held.RetryAfter
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.mu.closed {
		return false
	}
	if w.missedPoll {
		k.wake()
	}
	w.parked, w.hasTurn, w.missedPoll = true, false, false
	w.recordLease(held)
	if !k.running {
		k.running = true
		ws.watches.Go(func() { a.watch(k, leaseLeft) })
	}
	return true
}

// wake tells who waits for key that it was written here.
func (ws *waitTable) wake(key *claim.Key) {
	if ws.keys.Load() == 0 {
		return
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if k := ws.mu.byKey[*key]; k != nil {
		k.wake()
	}
}

func (k *watch) wake() {
	select {
	case k.wakeup <- struct{}{}:
	default: // it will look anyhow
	}
}

func (ws *waitTable) close() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.mu.closed = true
	close(ws.closing)
}

// watch looks at the key until nobody waits for it.
func (a *Arbiter) watch(k *watch, leaseLeft time.Duration) {
	timer := time.NewTimer(a.pollDelay(leaseLeft))
	defer timer.Stop()
	for {
		select {
		case <-k.wakeup:
		case <-timer.C:
		case <-a.waits.closing:
			return
		}
		if a.waits.removeIfUnused(k) {
			return
		}
		a.waits.polls.Add(1)
		found := a.lookups.doOne(context.Background(), k.key)
		timer.Reset(a.pollDelay(a.waits.dispatch(k, &found)))
	}
}

// pollDelay is how long to wait until the next look: until the lease ends, but
// no longer than the poll with its jitter.
func (a *Arbiter) pollDelay(leaseLeft time.Duration) time.Duration {
	jittered := a.cfg.Poll/2 + time.Duration(a.cfg.Rand()*float64(a.cfg.Poll/2))
	return max(pollMin, min(leaseLeft, jittered))
}

// removeIfUnused forgets a watch that nobody waits for.
func (ws *waitTable) removeIfUnused(k *watch) bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if len(k.waiters) > 0 {
		return false
	}
	ws.remove(k)
	return true
}

// dispatch answers all waiters that what was found decides, and lets one through
// that needs a write or would be granted what it has, unless another is through
// already: what was read a while ago must not grant anything. It returns what
// is left of the holder's lease; when the store could not be asked, or nobody
// holds it, the next look is a poll.
func (ws *waitTable) dispatch(k *watch, found *storage.Found) time.Duration {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	leaseLeft := PollMax
	if found.Err != nil {
		return leaseLeft
	}
	turnTaken := slices.ContainsFunc(k.waiters, func(w *waiter) bool { return w.hasTurn })
	for _, w := range k.waiters {
		if !w.parked {
			w.missedPoll = true
			continue
		}
		step := claim.Decide(&found.Record, w.req, found.Now)
		w.recordLease(&step.Answer)
		needsStore := step.Insert || step.Swap.Kind != claim.NoSwap || step.Answer.Decision == claim.Granted
		switch {
		case needsStore && !turnTaken:
			turnTaken, w.hasTurn, w.parked = true, true, false
			w.result <- Answered{}
		case needsStore && step.Swap.Kind != claim.Slide: // its turn comes
		case step.Answer.Decision == claim.HeldByOther:
			leaseLeft = min(leaseLeft, step.Answer.RetryAfter)
		default:
			w.parked = false
			w.result <- Answered{Answer: step.Answer}
		}
	}
	return leaseLeft
}

func (ws *waitTable) stats() Stats {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return Stats{
		Waiters: int64(ws.mu.count), WatchedKeys: int64(len(ws.mu.byKey)),
		WaitersRefused: ws.refused.Load(), Polls: ws.polls.Load(),
	}
}
