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

// pollMin is the shortest delay between polls of the store. It prevents a busy loop when a lease is
// about to expire or the store's clock lags.
const pollMin = time.Millisecond

// ClaimWait is like ClaimOne, but long-polls while another attempt holds the event's lease. The
// wait is capped at claim.WaitMax. If too many claims are waiting, it returns IN_PROGRESS at once.
//
// For each record key with waiters, one goroutine reads the record whenever this server writes it,
// when its lease expires, and at least every Config.Poll. That read answers all waiters that need
// neither a grant nor a write. The others take turns to repeat their claims, so every grant comes
// from a fresh store call by a caller that is still connected.
//
// onQuery is called on the caller's goroutine each time the claim is about to go to the store. A
// grant is therefore always decided after the last call to onQuery.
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
			return ans // shutting down; the client retries on another server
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

// orLastSeen handles the failure of a waiter's repeated claim. It returns IN_PROGRESS if the lease
// that the waiter last saw is still live. Otherwise it wraps the error with storage.KeySeen, which
// prevents failing open for an event that is known to have been claimed.
func (ws *waitTable) orLastSeen(ctx context.Context, w *waiter, ans Answered) Answered {
	// ErrKeySeen means that the failed claim did read the record. The lease cached in w is older
	// than that read, so do not answer from it.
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

// waitTable tracks the waiting claims by key.
type waitTable struct {
	perKeyMax, max int
	closing        chan struct{}
	watches        sync.WaitGroup // counts the polling goroutines
	keys           atomic.Int64   // len(mu.byKey), read without the lock
	refused, polls atomic.Int64

	mu struct {
		sync.Mutex
		closed bool
		count  int
		byKey  map[claim.Key]*watch
	}
}

// watch holds the waiters of one key. Its mutable fields are guarded by waitTable.mu.
type watch struct {
	key     claim.Key
	wakeup  chan struct{} // triggers an immediate poll
	waiters []*waiter     // in order of arrival
	running bool          // the polling goroutine has started
}

// waiter is one long poll. Its mutable fields are guarded by waitTable.mu.
type waiter struct {
	watch *watch
	req   *claim.Request
	// result receives the decision, or Undecided if the waiter must repeat its claim.
	result     chan Answered
	parked     bool // blocked on result, not querying the store
	hasTurn    bool // chosen to repeat its claim; at most one waiter per key
	missedPoll bool // a poll ran while the waiter was not blocked on result

	// The other attempt's lease and record expiry, as last read.
	leaseEnd  time.Time
	expiresAt claim.Time
}

// recordLease caches the competing attempt's lease from a decision. For any decision other than
// IN_PROGRESS (HeldByOther), the lease counts as already expired.
func (w *waiter) recordLease(a *claim.Answer) {
	w.leaseEnd, w.expiresAt = monotonic(), a.ExpiresAt
	if a.Decision == claim.HeldByOther {
		w.leaseEnd = w.leaseEnd.Add(a.RetryAfter)
	}
}

func newWaitTable(perKeyMax, totalMax int) *waitTable {
	ws := &waitTable{perKeyMax: perKeyMax, max: totalMax, closing: make(chan struct{})}
	ws.mu.byKey = make(map[claim.Key]*watch)
	return ws
}

// join registers a waiter, or returns nil at a waiter limit. It must precede the first claim, so
// that no completion is missed between that claim and the wait.
func (ws *waitTable) join(req *claim.Request) *waiter {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	watched := ws.mu.byKey[req.Key]
	if ws.mu.count >= ws.max || (watched != nil && len(watched.waiters) >= ws.perKeyMax) {
		ws.refused.Add(1)
		return nil
	}
	if watched == nil {
		watched = &watch{key: req.Key, wakeup: make(chan struct{}, 1)}
		ws.mu.byKey[req.Key] = watched
		ws.keys.Add(1)
	}
	w := &waiter{watch: watched, req: req, result: make(chan Answered, 1)}
	watched.waiters = append(watched.waiters, w)
	ws.mu.count++
	return w
}

// leave removes a waiter, and wakes the polling goroutine if it must exit or pass on the turn.
func (ws *waitTable) leave(w *waiter) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	watched := w.watch
	if i := slices.Index(watched.waiters, w); i >= 0 {
		watched.waiters = slices.Delete(watched.waiters, i, i+1)
	}
	ws.mu.count--
	switch {
	case len(watched.waiters) == 0 && !watched.running:
		ws.remove(watched)
	case len(watched.waiters) == 0 || w.hasTurn:
		watched.wake()
	}
}

func (ws *waitTable) remove(watched *watch) {
	delete(ws.mu.byKey, watched.key)
	ws.keys.Add(-1)
}

// park marks w as blocked on w.result and starts polling its key. It returns false during shutdown.
func (a *Arbiter) park(w *waiter, held *claim.Answer) bool {
	ws, watched, leaseLeft := a.waits, w.watch, held.RetryAfter
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.mu.closed {
		return false
	}
	if w.missedPoll {
		watched.wake()
	}
	w.parked, w.hasTurn, w.missedPoll = true, false, false
	w.recordLease(held)
	if !watched.running {
		watched.running = true
		ws.watches.Go(func() { a.watch(watched, leaseLeft) })
	}
	return true
}

// wake triggers a poll if the key has waiters. It is called after this server writes the record.
func (ws *waitTable) wake(key *claim.Key) {
	if ws.keys.Load() == 0 {
		return
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if watched := ws.mu.byKey[*key]; watched != nil {
		watched.wake()
	}
}

func (w *watch) wake() {
	select {
	case w.wakeup <- struct{}{}:
	default: // a wakeup is already pending
	}
}

func (ws *waitTable) close() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.mu.closed = true
	close(ws.closing)
}

// watch polls the key until it has no waiters.
func (a *Arbiter) watch(watched *watch, leaseLeft time.Duration) {
	timer := time.NewTimer(a.pollDelay(leaseLeft))
	defer timer.Stop()
	for {
		select {
		case <-watched.wakeup:
		case <-timer.C:
		case <-a.waits.closing:
			return
		}
		if a.waits.removeIfUnused(watched) {
			return
		}
		a.waits.polls.Add(1)
		found := a.lookups.doOne(context.Background(), watched.key)
		timer.Reset(a.pollDelay(a.waits.dispatch(watched, &found)))
	}
}

func (a *Arbiter) pollDelay(leaseLeft time.Duration) time.Duration {
	jittered := a.cfg.Poll/2 + time.Duration(a.cfg.Rand()*float64(a.cfg.Poll/2))
	return max(pollMin, min(leaseLeft, jittered))
}

func (ws *waitTable) removeIfUnused(watched *watch) bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if len(watched.waiters) > 0 {
		return false
	}
	ws.remove(watched)
	return true
}

// dispatch answers the blocked waiters from a polled record. The record may already be stale, so it
// never yields a grant. Instead, one waiter at a time is told to repeat its claim. dispatch returns
// the time left on the lease, capped at PollMax. Without a known lease, it returns PollMax.
func (ws *waitTable) dispatch(watched *watch, found *storage.Found) time.Duration {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	leaseLeft := PollMax
	if found.Err != nil {
		return leaseLeft
	}
	turnTaken := slices.ContainsFunc(watched.waiters, func(w *waiter) bool { return w.hasTurn })
	for _, w := range watched.waiters {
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
		case needsStore && step.Swap.Kind != claim.Slide: // waits for its turn; a Slide only extends retention, so it can be skipped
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
