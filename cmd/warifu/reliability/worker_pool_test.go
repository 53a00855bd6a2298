package reliability_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

const (
	poolWorkers = 6
	// copiesPerEvent is how many copies of each event are queued. Each copy is redelivered
	// until it is accepted or in doubt. An event of holdConsumer is in doubt once a lease has
	// expired (policy HOLD), while regrantConsumer allows a takeover (policy REGRANT).
	copiesPerEvent = 3
	// deliveriesMax bounds the deliveries of one event, so that a blocked event fails the test.
	deliveriesMax = 300
	nackMax       = 200 * time.Millisecond
	longBody      = 5000 // long enough to be stored out of line
)

// Handler behaviors.
const (
	succeed       = iota
	failRetryable // reports that it had no effect
	failUnknown   // fails with an unknown outcome
	runLong       // runs for two leases, or until it loses its lease, and then completes
)

// behaviorMix is drawn from uniformly, so repeats act as weights.
var behaviorMix = []int{succeed, succeed, succeed, succeed, succeed, succeed, failRetryable, failUnknown, runLong}

// scriptedEvents fixes the first handler run of the first events, so that every run has a
// takeover and an event in doubt.
var scriptedEvents = []struct {
	consumer string
	behavior int
}{{regrantConsumer, failRetryable}, {holdConsumer, failUnknown}}

var errHandlerFailed = errors.New("the handler fell over")

// workerPool is a queue of deliveries and the SDK workers that handle them. Each delivery
// uses a random server and a lease that is short enough to expire.
type workerPool struct {
	t       *testing.T
	clients []*warifu.Client
	workers sync.WaitGroup
	closing chan struct{}
	close   func()
	mu      struct {
		sync.Mutex
		created int
		queue   []eventKey
		logs    map[eventKey]*eventLog
	}
}

// eventKey identifies an event of a consumer.
type eventKey struct{ consumer, event string }

// eventLog is what the workers saw of one event.
type eventLog struct {
	first    int // the scripted behavior of the first run; succeed means none
	runs     []handlerRun
	accepted []acceptance
	inDoubt  int
	tries    int
}

type handlerRun struct {
	claimed, started, ended time.Time // when the claim was sent, and when the handler started and returned
	leaseUntil              time.Time // no other attempt may be granted before this
	fence                   int64
	attempt                 uint32
}

// acceptance is a response that ended a delivery.
type acceptance struct {
	at   time.Time
	body string
}

func startWorkerPool(t *testing.T, rng *rand.Rand, replicas []*replica) *workerPool {
	t.Helper()
	pool := &workerPool{t: t, closing: make(chan struct{})}
	pool.close = sync.OnceFunc(func() { close(pool.closing) })
	pool.mu.logs = map[eventKey]*eventLog{}
	for _, r := range replicas {
		pool.clients = append(pool.clients, r.sdk)
	}
	for range poolWorkers {
		rng := forkRandom(rng)
		pool.workers.Go(func() {
			for e, ok := pool.next(rng); ok && !t.Failed(); e, ok = pool.next(rng) {
				pool.deliver(e, rng)
			}
		})
	}
	return pool
}

// drain stops creating events, and returns when all deliveries are done.
func (pool *workerPool) drain() {
	pool.close()
	pool.workers.Wait()
}

// next takes a delivery. It returns false once the pool is draining and the queue is empty.
func (pool *workerPool) next(rng *rand.Rand) (eventKey, bool) {
	pool.mu.Lock()
	defer pool.mu.Unlock()
	select {
	case <-pool.closing:
	default:
		if len(pool.mu.queue) < poolWorkers*copiesPerEvent {
			e, f := eventKey{[]string{regrantConsumer, holdConsumer}[rng.IntN(2)], fmt.Sprint("errand ", pool.mu.created)}, &eventLog{first: succeed}
			if pool.mu.created < len(scriptedEvents) {
				e.consumer, f.first = scriptedEvents[pool.mu.created].consumer, scriptedEvents[pool.mu.created].behavior
			}
			pool.mu.created++
			pool.mu.logs[e] = f
			pool.mu.queue = append(pool.mu.queue, slices.Repeat([]eventKey{e}, copiesPerEvent)...)
		}
	}
	if len(pool.mu.queue) == 0 {
		return eventKey{}, false
	}
	i := rng.IntN(len(pool.mu.queue))
	e := pool.mu.queue[i]
	pool.mu.queue = slices.Delete(pool.mu.queue, i, i+1)
	return e, true
}

// deliver handles a delivery through a random server, and requeues it unless it ended.
func (pool *workerPool) deliver(e eventKey, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(pool.t.Context(), waitTimeout)
	defer cancel()
	claimed := time.Now()
	var run *handlerRun
	long := rng.IntN(8) == 0
	result, err := pool.clients[rng.IntN(len(pool.clients))].Do(ctx, warifu.Event{Consumer: e.consumer, ID: e.event},
		func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
			run = &handlerRun{claimed: claimed, started: time.Now(), leaseUntil: g.LeaseUntil, fence: g.Fence, attempt: g.Attempt}
			defer func() { run.ended = time.Now() }()
			return runHandler(ctx, e, g, pool.nextBehavior(e, rng), long)
		}, warifu.WithLease(shortLease), warifu.WithWait(time.Duration(rng.IntN(2))*shortLease/2))
	pool.recordDelivery(e, run, &result, err)
	if result.Accepted || errors.Is(err, warifu.ErrInDoubt) {
		return
	}
	pause := time.NewTimer(time.Duration(rng.Int64N(int64(nackMax))))
	defer pause.Stop()
	<-pause.C
	pool.mu.Lock()
	defer pool.mu.Unlock()
	pool.mu.queue = append(pool.mu.queue, e)
}

// nextBehavior chooses what the handler does in this run.
func (pool *workerPool) nextBehavior(e eventKey, rng *rand.Rand) int {
	pool.mu.Lock()
	defer pool.mu.Unlock()
	f, behavior := pool.mu.logs[e], behaviorMix[rng.IntN(len(behaviorMix))]
	if f.first != succeed {
		behavior, f.first = f.first, succeed
	}
	if e.consumer == holdConsumer && behavior == failRetryable {
		behavior = failUnknown
	}
	return behavior
}

func resultOf(e eventKey, attempt uint32, fence int64) string {
	return fmt.Sprintf("%s, attempt %d, fence %d", e.event, attempt, fence)
}

// runHandler acts out a behavior. Its result names the attempt.
func runHandler(ctx context.Context, e eventKey, g warifu.Grant, behavior int, long bool) (warifu.Completion, error) {
	body := resultOf(e, g.Attempt, g.Fence)
	if long {
		body += strings.Repeat(".", longBody)
	}
	switch behavior {
	case failRetryable:
		return warifu.Completion{}, warifu.Retryable(errHandlerFailed)
	case failUnknown:
		return warifu.Completion{}, errHandlerFailed
	case runLong:
		timer := time.NewTimer(2 * shortLease) // the SDK extends the lease while a server responds
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	return warifu.Completion{Body: []byte(body)}, nil
}

// recordDelivery adds a delivery's outcome to the event's log.
func (pool *workerPool) recordDelivery(e eventKey, run *handlerRun, result *warifu.Result, err error) {
	pool.mu.Lock()
	defer pool.mu.Unlock()
	f := pool.mu.logs[e]
	f.tries++
	if run != nil {
		f.runs = append(f.runs, *run)
	}
	if result.Accepted {
		f.accepted = append(f.accepted, acceptance{time.Now(), string(result.Body)})
	}
	if errors.Is(err, warifu.ErrInDoubt) {
		f.inDoubt++
	}
	for _, wrong := range []error{
		warifu.ErrMismatch, warifu.ErrTooOld, warifu.ErrUnprotected, warifu.ErrInvalid, warifu.ErrInternal, warifu.ErrReply,
		warifu.ErrResultConflict, warifu.ErrAttemptEnded, warifu.ErrUnauthenticated,
	} {
		if errors.Is(err, wrong) {
			pool.t.Errorf("%v: unexpected error: %v", e, err)
		}
	}
	if f.tries > deliveriesMax {
		pool.t.Errorf("%v is not accepted after %d deliveries; last error: %v", e, f.tries, err)
	}
}

// violations returns the guarantees that were broken for one event.
func (el *eventLog) violations(e eventKey) error {
	var errs []error
	failIf := func(bad bool, format string, args ...any) {
		if bad {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	slices.SortFunc(el.runs, func(a, b handlerRun) int { return a.started.Compare(b.started) })
	done := slices.MinFunc(append(el.accepted, acceptance{at: farFuture}), func(a, b acceptance) int { return a.at.Compare(b.at) })
	for i, r := range el.runs {
		for _, earlier := range el.runs[:i] {
			failIf(r.fence == earlier.fence, "fence %d was given twice", r.fence)
			if r.fence < earlier.fence {
				// The two claims may have overlapped, and then either order is valid.
				failIf(r.claimed.After(earlier.started), "fence %d after fence %d", r.fence, earlier.fence)
				continue
			}
			free := earliest(earlier.leaseUntil, earlier.ended)
			failIf(r.started.Before(free), "two live grants: fence %d began %v before fence %d was over", r.fence, free.Sub(r.started), earlier.fence)
		}
		failIf(r.claimed.After(done.at), "fence %d was granted after the completion", r.fence)
	}
	failIf(e.consumer == holdConsumer && len(el.runs) > 1, "%d runs under HOLD", len(el.runs))
	failIf(e.consumer == regrantConsumer && el.inDoubt > 0, "in doubt under REGRANT")
	failIf(len(el.accepted)+el.inDoubt != copiesPerEvent, "%d copies were accepted and %d in doubt, want %d in all", len(el.accepted), el.inDoubt, copiesPerEvent)
	for _, a := range el.accepted {
		failIf(a.body != el.accepted[0].body, "two results: %.100q and %.100q", a.body, el.accepted[0].body)
	}
	return errors.Join(errs...)
}

var farFuture = time.Now().Add(1000 * time.Hour)

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
