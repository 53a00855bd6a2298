package resend

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// recoveryDelay is how long a pause ignores Recovered. It bounds the rate of rounds that keep
// failing while other calls succeed.
const recoveryDelay = 125 * time.Millisecond

// Round tells a policy about the rounds before this one. The history starts again when an item
// joins an empty queue, and in Drain.
type Round struct {
	First    bool
	Draining bool
	Previous error // the previous round's Result.Err
	Backoffs int   // the pauses with a Min since the last reset
}

// Result tells the queue how to continue after a round.
type Result struct {
	Err          error
	ResetBackoff bool
	Pause        Pause
	EndDrain     bool // Drain returns although items remain
}

// Pause is the wait before a round. The zero value is no wait.
type Pause struct {
	// The wait doubles from Min to Max with each of [Round.Backoffs].
	Min, Max time.Duration
	// Jitter is the largest fraction by which the wait is shortened at random.
	Jitter float64
	// AtLeast applies after the jitter.
	AtLeast time.Duration
	// UntilAdd ends the pause, and resets the backoff, when an item is added.
	UntilAdd bool
	// UntilRecovery ends the pause when [Queue.Recovered] is called.
	UntilRecovery bool
}

// Fixed returns a pause of exactly d.
func Fixed(d time.Duration) Pause { return Pause{Min: d, Max: d} }

// advance moves the history past a round, and returns the length of the pause that follows it.
func (r *Round) advance(result Result) time.Duration {
	r.First = false
	r.Previous = result.Err
	if result.ResetBackoff {
		r.Backoffs = 0
	}
	return r.backOff(result.Pause)
}

func (r *Round) backOff(p Pause) time.Duration {
	wait := backoff.Exponential(p.Min, p.Max, r.Backoffs)
	if p.Min > 0 {
		r.Backoffs++
	}
	return max(p.AtLeast, backoff.Jitter(wait, 0, p.Jitter*rand.Float64()))
}

// run is the queue's goroutine.
func (q *Queue[K, T]) run() {
	round := Round{First: true}
	q.pause(&round, q.policy.FirstPause, round.backOff(q.policy.FirstPause))
	for q.keepRunning() {
		result := q.policy.Send(q.ctx, round)
		wait := round.advance(result)
		if q.Len() > 0 {
			q.pause(&round, result.Pause, wait)
		}
	}
}

// keepRunning decides under the lock, so that Add either sees the goroutine exit or is seen by it.
func (q *Queue[K, T]) keepRunning() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.running = q.Len() > 0 && q.ctx.Err() == nil
	if !q.mu.running {
		close(q.mu.exited)
	}
	return q.mu.running
}

func (q *Queue[K, T]) pause(round *Round, p Pause, wait time.Duration) {
	if wait <= 0 {
		return
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	var added chan struct{}
	if p.UntilAdd {
		added = q.changed
	}
	var recovered chan struct{}
	if p.UntilRecovery && backoff.Sleep(q.ctx, min(wait, recoveryDelay)) == nil {
		recovered = q.recovered
		q.awaitsRecovery.Store(true)
		defer q.awaitsRecovery.Store(false)
	}
	select {
	case <-added:
		round.Backoffs = 0
	case <-recovered:
	case <-timer.C:
	case <-q.ctx.Done():
	}
}

// Recovered reports that the server has responded. It is cheap enough to call for every response.
func (q *Queue[K, T]) Recovered() {
	if q.awaitsRecovery.Load() {
		signal(q.recovered)
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Stop ends the background rounds for good, and cancels the one in flight. The channel is closed
// once that has returned.
func (q *Queue[K, T]) Stop() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.cancel()
	return q.mu.exited
}

// Drain stops the background rounds, and runs rounds itself until the queue is empty or the timeout
// passes. Even a timeout of zero allows one round. If items remain, it returns the last round's error.
func (q *Queue[K, T]) Drain(timeout time.Duration) error {
	deadline := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	<-q.Stop()
	round := Round{First: true, Draining: true}
	for q.awaitItem(ctx) {
		result := q.policy.Send(ctx, round)
		wait := round.advance(result)
		if wait <= 0 && !result.EndDrain || q.Len() == 0 {
			continue
		}
		tooLate := q.policy.EndDrainEarly && time.Until(deadline) <= wait
		if result.EndDrain || tooLate || backoff.Sleep(ctx, wait) != nil {
			return result.Err
		}
	}
	return nil
}

// awaitItem reports whether the queue has an item. While it has only reservations, it waits.
func (q *Queue[K, T]) awaitItem(ctx context.Context) bool {
	for q.Len() == 0 && q.Size() > 0 && ctx.Err() == nil {
		select {
		case <-q.changed:
		case <-ctx.Done():
		}
	}
	return q.Len() > 0
}
