package warifu

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

// How a lease is kept.
const (
	// beatShare: the next extension is sent when a third of what is left has
	// passed, give or take beatJitter of it.
	beatShare  = 3
	beatJitter = 0.2
	// beatMin keeps heartbeats apart when a lease cannot be lengthened further.
	beatMin = 100 * time.Millisecond
	// marginShare and marginMax: a handler's context ends a tenth of its lease,
	// at most a second, before the lease does.
	marginShare = 10
	marginMax   = time.Second
)

// keeper keeps the lease of one grant while its handler runs, and ends the
// handler's context when the lease is lost. Heartbeats follow one another, none
// before the one ahead is answered. The end of the lease is watched by a timer,
// so that it is noticed also when heartbeats are starved.
//
// Most handlers have returned before a first heartbeat is due. The timer is all
// that they cost: it goes off for the first heartbeat too, and the goroutine that
// it does so in is the one that beats.
type keeper struct {
	client *Client
	grant  Grant
	lease  time.Duration
	margin time.Duration

	ctx     context.Context //nolint:containedctx // the handler's, made here and ended by lose
	lose    context.CancelCauseFunc
	beating sync.WaitGroup // heartbeats, once they have begun

	mu struct {
		sync.Mutex
		until   time.Time
		timer   *time.Timer
		beats   context.CancelFunc // ends heartbeats; nil until they begin
		quiet   bool               // there are to be no more of them
		stopped bool
		fired   bool // a goroutine of the timer may still refer to the keeper
		lost    error
	}
}

func (c *Client) keep(ctx context.Context, g *Grant, lease time.Duration) *keeper {
	k, _ := c.keepers.Get().(*keeper)
	if k == nil {
		k = &keeper{}
	}
	k.client, k.grant, k.lease = c, *g, lease
	k.ctx, k.lose = context.WithCancelCause(ctx)
	left := time.Until(g.LeaseUntil)
	k.margin = min(left/marginShare, marginMax)
	first := min(nextBeat(left), left-k.margin)
	k.mu.Lock()
	k.mu.until = g.LeaseUntil
	if k.mu.timer == nil {
		k.mu.timer = time.AfterFunc(first, k.wake)
	} else {
		k.mu.timer.Reset(first)
	}
	k.mu.Unlock()
	if left <= 0 {
		k.loseLease(errLocalEnd)
	}
	return k
}

// stop ends the heartbeats, waits for the last one, and returns the end of the
// lease as it is known. Afterwards the handler's context is over.
func (k *keeper) stop() time.Time {
	k.mu.Lock()
	if !k.mu.stopped {
		k.mu.stopped = true
		k.mu.fired = !k.mu.timer.Stop() || k.mu.fired
	}
	k.silence()
	until := k.mu.until
	k.mu.Unlock()
	k.beating.Wait()
	k.lose(context.Canceled)
	return until
}

// free stops the keeper and recycles it with its timer. The handler's context is not
// recycled, because the handler may have kept it.
func (k *keeper) free() {
	k.stop()
	k.mu.Lock()
	fired, timer := k.mu.fired, k.mu.timer
	k.mu.Unlock()
	if !fired {
		pool := &k.client.keepers
		*k = keeper{}
		k.mu.timer = timer
		pool.Put(k)
	}
}

// silence ends the heartbeats, also those to come. The caller holds mu.
func (k *keeper) silence() {
	k.mu.quiet = true
	if k.mu.beats != nil {
		k.mu.beats()
	}
}

// lost returns why the lease was lost, or nil.
func (k *keeper) lost() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.lost
}

var errLocalEnd = errors.New("the lease expired before it could be renewed")

func (k *keeper) loseLease(why error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.mu.stopped || k.mu.lost != nil {
		return
	}
	k.mu.lost = fmt.Errorf("warifu: %w: %w", ErrLeaseLost, why)
	k.lose(k.mu.lost)
	k.silence()
	k.client.log.WarnContext(k.ctx, "warifu: lease lost", "consumer", k.grant.Consumer, "fence", k.grant.Fence, "error", why)
}

// wake is what the timer runs, first when a heartbeat is due, and from then on
// when the lease may be over; extensions made meanwhile put that off.
func (k *keeper) wake() {
	beat, over := k.woken()
	if over {
		k.loseLease(errLocalEnd)
	}
	if beat != nil {
		defer k.beating.Done()
		k.beat(beat)
	}
}

// woken sets the timer anew and returns the context of the heartbeats that are to
// begin, if any are, or that the lease is over. Who begins them is waited for by
// stop, which cannot come between.
func (k *keeper) woken() (beat context.Context, over bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.fired = true
	left := time.Until(k.mu.until) - k.margin
	if k.mu.stopped || k.mu.lost != nil || left <= 0 {
		return nil, left <= 0
	}
	k.mu.timer.Reset(left)
	if k.mu.quiet || k.mu.beats != nil {
		return nil, false
	}
	// A handler may finish its work after its caller went away: the lease is
	// kept until the handler has returned.
	beat, k.mu.beats = context.WithCancel(context.WithoutCancel(k.ctx))
	k.beating.Add(1)
	return beat, false
}

// beat extends the lease again and again. What fails is tried again in a third
// of what is left, except that a lease the server calls stale is lost.
func (k *keeper) beat(ctx context.Context) {
	g := k.grant
	for again := true; again; again = backoff.Sleep(ctx, nextBeat(time.Until(g.LeaseUntil))) == nil {
		err := k.client.extend(ctx, &g, k.lease)
		switch {
		case err == nil:
			k.mu.Lock()
			k.mu.until = g.LeaseUntil
			k.mu.Unlock()
		case ctx.Err() != nil:
			return
		case errors.Is(err.kind, ErrStale):
			k.loseLease(err)
			return
		default:
			k.client.log.WarnContext(ctx, "warifu: failed to renew a lease", "consumer", g.Consumer, "fence", g.Fence, "error", err)
		}
	}
}

func nextBeat(left time.Duration) time.Duration {
	share := float64(left) / beatShare
	return max(beatMin, time.Duration(share*(1+beatJitter*(2*rand.Float64()-1))))
}
