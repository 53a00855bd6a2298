package reliability_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// This file has the workers of the nemesis test. They record every grant and final response in the
// ledger, for the checker.

const (
	// firstName is the consumer's name before any rename.
	firstName = "orders"
	// resultLimit is the consumer's limit. It is low, so that large results cost little.
	resultLimit   = 1024
	omittedResult = "omitted as too large"

	eventInterval = 125 * time.Millisecond
	// redeliveryTime is how long an event is redelivered even though it has ended.
	redeliveryTime = 16 * time.Second
	// workerLease is shorter than a lock. longLease outlasts a failover and the recovery from it.
	workerLease = 3 * time.Second
	longLease   = 15 * time.Second
	claimWait   = 25 * time.Second
	// clientsPerServer is above 1, because a client does not claim an event whose completion it still holds.
	clientsPerServer = 3
)

// workload creates events, and delivers each one to both servers through the Go SDK.
type workload struct {
	ledger   *faultLedger
	clients  [][]*warifu.Client // by server
	workers  sync.WaitGroup
	draining chan struct{} // closed when no more events are wanted

	mu        sync.Mutex
	names     []string
	redeliver chan struct{} // closed to end all pauses between deliveries
}

func newWorkload(r *replicatedInstallation, l *faultLedger) *workload {
	w := &workload{ledger: l, names: []string{firstName}, draining: make(chan struct{}), redeliver: make(chan struct{})}
	for i, server := range r.servers {
		var clients []*warifu.Client
		for range clientsPerServer {
			clients = append(clients, server.sdk(nil, warifu.WithAPIKey(*r.clients[i].key.Load())))
		}
		w.clients = append(w.clients, clients)
	}
	return w
}

// addName lets workers use an alias whose creation has been acknowledged.
func (w *workload) addName(alias string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.names = append(w.names, alias)
}

// drawName prefers the newest name.
func (w *workload) drawName(rng *rand.Rand) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.names[min(rng.IntN(2*len(w.names)), len(w.names)-1)]
}

// redeliverAll delivers all recent events at once, as a broker does after a rebalance.
func (w *workload) redeliverAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	close(w.redeliver)
	w.redeliver = make(chan struct{})
}

func (w *workload) awaitRedelivery(ctx context.Context, delay time.Duration) {
	w.mu.Lock()
	now := w.redeliver
	w.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-now:
	case <-ctx.Done():
	}
}

// start creates events until drain is called. Workers give up when ctx ends.
func (w *workload) start(ctx context.Context, rng *rand.Rand) {
	w.workers.Go(func() {
		for !w.isDraining() && backoff.Sleep(ctx, eventInterval) == nil {
			e := w.ledger.newEvent()
			for server := range w.clients {
				rng := forkRandom(rng)
				w.workers.Go(func() { w.deliverRepeatedly(ctx, rng, e, server) })
			}
		}
	})
}

func (w *workload) isDraining() bool {
	select {
	case <-w.draining:
		return true
	default:
		return false
	}
}

// wantsRepeats reports whether an event's deliveries and releases are still being repeated.
func (w *workload) wantsRepeats(e *eventHistory) bool {
	return time.Since(e.created) < redeliveryTime && !w.isDraining()
}

// drain waits for all events to end, and then delivers each once more.
func (w *workload) drain(ctx context.Context, rng *rand.Rand) {
	close(w.draining)
	w.redeliverAll()
	w.workers.Wait()
	for events := range slices.Chunk(w.ledger.events, 32) {
		if ctx.Err() != nil {
			break // the unfinished events have been reported
		}
		for _, e := range events {
			rng := forkRandom(rng)
			w.workers.Go(func() { w.deliverUntilFinal(ctx, rng, e, rng.IntN(len(w.clients))) })
		}
		w.workers.Wait()
	}
}

func (w *workload) deliverRepeatedly(ctx context.Context, rng *rand.Rand, e *eventHistory, server int) {
	w.awaitRedelivery(ctx, randomSeconds(rng, 0, 0.2))
	for w.deliverUntilFinal(ctx, rng, e, server) && w.wantsRepeats(e) {
		w.awaitRedelivery(ctx, randomSeconds(rng, 2, 4))
	}
}

// deliverUntilFinal returns false if ctx ends first.
func (w *workload) deliverUntilFinal(ctx context.Context, rng *rand.Rand, e *eventHistory, server int) bool {
	for {
		start := time.Now()
		err := w.deliver(ctx, rng, e, server)
		if err == nil {
			return true
		}
		if ctx.Err() != nil {
			w.ledger.violate(unfinishedEvent, "%s has not ended on server %d: %v", e.id, server, err)
			return false
		}
		if !isTransient(err) {
			w.ledger.failed(failedDelivery{since(start), e.id, server, err})
		}
		w.awaitRedelivery(ctx, randomSeconds(rng, 0.2, 0.8))
	}
}

var errReleased = errors.New("the worker released its grant")

func isTransient(err error) bool {
	transient := []error{errReleased, warifu.ErrUnavailable, warifu.ErrOverloaded, warifu.ErrInProgress, warifu.ErrStale, warifu.ErrLeaseLost}
	return slices.ContainsFunc(transient, func(target error) bool { return errors.Is(err, target) })
}

// deliver makes one delivery, and returns nil if it got a final answer.
func (w *workload) deliver(ctx context.Context, rng *rand.Rand, e *eventHistory, server int) error {
	client := w.clients[server][rng.IntN(clientsPerServer)]
	req := request{server: server, name: w.drawName(rng), sent: time.Now()}
	if rng.IntN(2) == 0 {
		req.wait = claimWait
	}
	handle := w.apply
	if rng.IntN(3) == 0 {
		handle = w.claimAndRelease
	}
	stored, err := handle(ctx, rng, client, e, req)
	tooOld := errors.Is(err, warifu.ErrTooOld)
	if err != nil && !tooOld {
		return err
	}
	answer := finalAnswer{request: req, received: time.Now(), tooOld: tooOld, result: string(stored.Body)}
	if stored.Omitted == warifu.TooLarge {
		answer.result = omittedResult
	}
	w.ledger.answered(e, answer)
	return nil
}

func (e *eventHistory) as(name string) warifu.Event {
	return warifu.Event{Consumer: name, ID: e.id, Time: e.created}
}

// result is what duplicates get if this run completes the event.
func (r *grantedRun) result() string {
	if r.large {
		return omittedResult
	}
	return fmt.Sprint(r.grant.EventID, " under fence ", r.grant.Fence)
}

// apply runs the effect. Its handler completes even after a lost lease, because the effect has happened.
func (w *workload) apply(ctx context.Context, rng *rand.Rand, client *warifu.Client, e *eventHistory, req request) (warifu.Stored, error) {
	lease, work := workerLease, randomSeconds(rng, 0, 1.2) // the slowest handlers renew their leases
	if rng.IntN(2) == 0 {
		lease, work = longLease, randomSeconds(rng, 0.5, 2.5)
	}
	large := lease == workerLease && rng.IntN(4) > 0
	result, err := client.Do(ctx, e.as(req.name), func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		run := grantedRun{request: req, grant: g, started: time.Now(), effect: true, large: large}
		w.ledger.ran(e, run)
		time.Sleep(work)
		if large {
			return warifu.Completion{Body: []byte(strings.Repeat(".", 2*resultLimit))}, nil
		}
		return warifu.Completion{Body: []byte(run.result())}, nil
	}, warifu.WithLease(lease), warifu.WithWait(req.wait))
	if result.Applied && large {
		result.Omitted = warifu.TooLarge // Body is the handler's own; only duplicates show what is stored
	}
	return result.Stored, err
}

// claimAndRelease is a worker that has no effect. It may release after its lease has expired, and
// keeps resending the release as if the responses were lost.
func (w *workload) claimAndRelease(ctx context.Context, rng *rand.Rand, client *warifu.Client, e *eventHistory, req request) (warifu.Stored, error) {
	claim, err := client.Claim(ctx, e.as(req.name), warifu.WithLease(shortLease), warifu.WithWait(req.wait))
	if err != nil {
		return warifu.Stored{}, err
	}
	if claim.Decision != warifu.Granted {
		return claim.Stored, claim.Err()
	}
	// As in Do, a grant that arrives after the end of its lease is not acted on.
	if now := time.Now(); now.Before(claim.Grant.LeaseUntil) {
		w.ledger.ran(e, grantedRun{request: req, grant: claim.Grant, started: now})
	}
	delays := forkRandom(rng)
	w.workers.Go(func() {
		for backoff.Sleep(ctx, randomSeconds(delays, 0.5, 2)) == nil && w.wantsRepeats(e) {
			_ = client.Release(ctx, claim.Grant) // the checker judges the grants that follow
		}
	})
	return warifu.Stored{}, errReleased
}
