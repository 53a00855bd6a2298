package resilience_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

const (
	openConsumer, closedConsumer = "open", "closed"

	leadTime     = 30 * time.Second // normal operation before the outage
	outageLength = 10 * time.Minute
	// reconcileWithin is how long after the outage the workers may take to report their unprotected runs.
	reconcileWithin = time.Minute
)

// tally counts every delivery and handler run by its result.
type tally struct {
	mu   sync.Mutex
	runs map[string]map[bool]int // by "consumer/event", then by whether the run was unprotected

	deliveries, protected, unprotected, replayed, refused int
	reconciled                                            map[string]map[warifu.Settlement]int // by "consumer/event"
}

func newTally() *tally {
	return &tally{runs: map[string]map[bool]int{}, reconciled: map[string]map[warifu.Settlement]int{}}
}

func (b *tally) handle(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
	time.Sleep(100 * time.Millisecond)
	b.mu.Lock()
	defer b.mu.Unlock()
	key := g.Consumer + "/" + g.EventID
	if b.runs[key] == nil {
		b.runs[key] = map[bool]int{}
	}
	b.runs[key][g.Unprotected]++
	return warifu.Completion{Body: []byte("done")}, nil
}

// onReconciled records how an unprotected run was reconciled.
func (b *tally) onReconciled(r warifu.Reconciled) {
	b.mu.Lock()
	defer b.mu.Unlock()
	key := r.Consumer + "/" + r.EventID
	if b.reconciled[key] == nil {
		b.reconciled[key] = map[warifu.Settlement]int{}
	}
	b.reconciled[key][r.Settlement]++
}

// deliver delivers once, counts the result, and reports whether it was accepted.
func (b *tally) deliver(t *testing.T, c *warifu.Client, consumer, id string) bool {
	t.Helper()
	e := warifu.Event{Consumer: consumer, ID: id, Digests: []warifu.Digest{{Scheme: "raw/v1", Value: []byte(id)}}}
	r, err := c.Do(t.Context(), e, b.handle)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.deliveries++
	switch {
	case err == nil && r.Applied && r.Unprotected:
		b.unprotected++
	case err == nil && r.Applied:
		b.protected++
	case err == nil && r.Replayed:
		b.replayed++
	case errors.Is(err, warifu.ErrUnavailable) && !r.Applied, errors.Is(err, warifu.ErrInProgress):
		b.refused++
	default:
		t.Errorf("%s of %s: unexpected result %+v, %v", id, consumer, r, err)
	}
	if (err == nil) != r.Accepted {
		t.Errorf("%s of %s: Accepted = %t with error %v, want it true exactly without an error", id, consumer, r.Accepted, err)
	}
	return r.Accepted
}

// The store is down for five minutes, and then the server too for five more. Two
// workers serve one consumer that fails open and one that fails closed. The closed
// consumer runs each event exactly once. The open consumer keeps running handlers
// without a grant ("unprotected"), so it may run an event once on each worker. Each
// worker keeps a journal of those runs and reconciles it with the server afterwards,
// which reports every repeat.
func TestEveryRunDuringAnOutageIsAccountedFor(t *testing.T) {
	simulate(t, func(t simulation) {
		t.srv.Consumer(openConsumer, warifutest.Policy{FailOpen: true})
		t.srv.Consumer(closedConsumer, warifutest.Policy{})
		counts := newTally()
		workers := []*warifu.Client{t.srv.Client(warifu.WithReconciled(counts.onReconciled)), t.srv.Client(warifu.WithReconciled(counts.onReconciled))}
		every := time.Second * time.Duration(shortOrSoak(40, 1))
		var brokers sync.WaitGroup
		events := produce(t, counts, workers, every, &brokers)

		time.Sleep(leadTime + 500*time.Millisecond) // handlers take 100 ms of each second
		start := time.Now()
		outage := t.srv.StoreOutage()
		time.Sleep(outageLength / 2)
		outage.End()
		unreachable := t.srv.Unavailable(0)
		outage = t.srv.StoreOutage() // also for requests that are already waiting
		time.Sleep(outageLength / 2)
		if took := time.Since(start); took != outageLength {
			t.Errorf("the outage lasted %s, want 10m", took)
		}
		unreachable.End()
		outage.End()
		time.Sleep(reconcileWithin)
		for n, c := range workers {
			if s := c.Unprotected(); s.Waiting != 0 || s.Open != 0 || s.Refused != 0 || s.Broken {
				t.Errorf("worker %d, %s after the outage: %+v, want an empty, healthy journal", n, reconcileWithin, s)
			}
		}
		brokers.Wait()
		counts.verify(t, events())
	})
}

// produce creates events for both consumers until the test's time is over. Each goes
// to one worker until it is accepted, then to that worker again, then to the other.
func produce(t simulation, b *tally, workers []*warifu.Client, every time.Duration, brokers *sync.WaitGroup) (events func() int) {
	t.Helper()
	redelivery := time.Second * time.Duration(shortOrSoak(45, 20))
	n := 0
	produced := make(chan struct{})
	until := time.Now().Add(leadTime + outageLength + reconcileWithin)
	brokers.Go(func() {
		defer close(produced)
		for ; time.Now().Before(until); time.Sleep(every) {
			n++
			id, first, second := fmt.Sprint("e-", n), workers[n%2], workers[(n+1)%2]
			for _, consumer := range []string{openConsumer, closedConsumer} {
				brokers.Go(func() {
					for _, c := range []*warifu.Client{first, first, second} {
						for !b.deliver(t.T, c, consumer, id) {
							time.Sleep(redelivery)
						}
						time.Sleep(redelivery)
					}
				})
			}
		}
	})
	return func() int { <-produced; return n }
}

// verify checks each event's runs and reconciliations against the totals.
func (b *tally) verify(t simulation, events int) {
	t.Helper()
	runs, reconciledRuns, twice := map[bool]int{}, 0, 0
	for n := range events {
		id := fmt.Sprint("e-", n+1)
		closed, open := b.runs[closedConsumer+"/"+id], b.runs[openConsumer+"/"+id]
		settled := b.reconciled[openConsumer+"/"+id]
		if closed[false] != 1 || closed[true] != 0 || b.reconciled[closedConsumer+"/"+id] != nil {
			t.Errorf("closed consumer, %s: runs by unprotected = %v, want one protected run and no reconciliation", id, closed)
		}
		// The index true selects unprotected runs, and false protected ones.
		all := open[false] + open[true]
		reports := settled[warifu.RunRecorded] + settled[warifu.RunCompleted] + settled[warifu.RanTwice]
		if all < 1 || all > 2 || open[false] > 1 || reports != open[true] || settled[warifu.RanTwice] != all-1 || len(settled) > 2 {
			t.Errorf("open consumer, %s: runs by unprotected = %v, reconciled = %v; want 1 or 2 runs, each unprotected one reconciled, and a repeat reported as RanTwice", id, open, settled)
		}
		for _, consumer := range []string{openConsumer, closedConsumer} {
			if kept := t.srv.Lookup(consumer, id); kept.State != warifu.StateCompleted {
				t.Errorf("%s, %s: final state = %s, want COMPLETED", consumer, id, kept.State)
			}
		}
		runs[false] += closed[false] + open[false]
		runs[true] += open[true]
		reconciledRuns += reports
		twice += settled[warifu.RanTwice]
	}
	if runs[false] != b.protected || runs[true] != b.unprotected || reconciledRuns != b.unprotected || b.deliveries != b.protected+b.unprotected+b.replayed+b.refused {
		t.Errorf("runs by unprotected = %v and %d reconciled do not match the totals %+v", runs, reconciledRuns, b)
	}
	if b.unprotected == 0 || twice == 0 || b.replayed == 0 || b.refused == 0 {
		t.Error("the scenario lacks an unprotected run, a repeat, a replay or a rejection")
	}
	t.Logf("%d events of each: %d deliveries: %d ran protected, %d unprotected and reconciled (%d of them twice), %d replayed, %d refused",
		events, b.deliveries, b.protected, b.unprotected, twice, b.replayed, b.refused)
}
