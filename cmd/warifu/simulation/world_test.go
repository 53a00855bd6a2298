package simulation

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/internal/backoff"
)

// world is one run of a plan.
type world struct {
	t        *testing.T
	plan     *plan
	dir      string
	ledger   *ledger
	network  *network
	operator *operator
	brokers  map[*service]*broker

	servers, workers []*host
	sharedStore      *stores.Store // nil: the only server has an embedded store
	storeFull        condition
	databaseDown     condition // the handlers' own
	wrongID          condition // workers start with a wrong ID source
	slept            atomic.Int64

	tasks sync.WaitGroup
	stop  context.CancelFunc
}

func newWorld(t *testing.T, p *plan) *world {
	t.Helper()
	output := log.Writer()
	t.Cleanup(func() { log.SetOutput(output) })
	log.SetOutput(io.Discard) // net/http reports every broken handshake and panic there

	w := &world{t: t, plan: p, dir: t.TempDir(), brokers: map[*service]*broker{}}
	w.ledger = newLedger(p, w.now)
	w.check(os.WriteFile(w.pageTokenKeyFile(), []byte(rand.Text()), 0o600))
	for i := range p.servers {
		w.servers = append(w.servers, &host{random: p.fork(), world: w, name: fmt.Sprintf("server%c", 'a'+i)})
	}
	if p.servers > 1 {
		w.sharedStore = newSharedStore(w.now)
	}
	for _, s := range p.services {
		for i := range s.workers {
			h := &host{random: p.fork(), world: w, name: fmt.Sprintf("%s%c", s.name, 'a'+i), service: s}
			h.deployed.Store(&deployment{consumer: s.name})
			w.workers = append(w.workers, h)
		}
		w.brokers[s] = &broker{random: p.fork(), world: w, changed: make(chan struct{})}
	}
	w.network = newNetwork(w)
	w.operator = newOperator(w)
	return w
}

// pageTokenKeyFile is shared, so that each server accepts the page tokens of the others.
func (w *world) pageTokenKeyFile() string { return filepath.Join(w.dir, "page-token.key") }

// run returns when every event has ended, or at the progress bound.
func (w *world) run() {
	ctx := w.startServers()
	w.operator.setUp(ctx)
	for _, h := range w.workers {
		w.tasks.Go(func() { h.supervise(ctx, runWorker) })
	}
	w.tasks.Go(func() { w.operator.watch(ctx) })
	w.sendEvents(ctx)

	var faults sync.WaitGroup
	for _, f := range w.plan.faults {
		faults.Go(func() {
			sleep(ctx, f.at-w.ledger.now())
			f.kind.inject(ctx, fault{f, w})
		})
	}
	faults.Wait()
	sleep(ctx, faultPeriod-w.ledger.now())

	var unread error
	for range w.plan.progressBound() / time.Minute {
		sleep(ctx, time.Minute)
		unread = w.operator.readFindings(ctx)
		if unread == nil && len(w.ledger.judge().violations) == 0 {
			return
		}
	}
	w.check(unread) // the judge would report it as findings that were never raised
}

// startServers returns a context that ends when the world closes.
func (w *world) startServers() (ctx context.Context) {
	ctx, w.stop = context.WithCancel(context.Background())
	for _, h := range w.servers {
		w.tasks.Go(func() { h.supervise(ctx, runServer) })
	}
	return ctx
}

func (w *world) sendEvents(ctx context.Context) {
	for _, e := range w.plan.events {
		for i, at := range e.sentAt {
			r := e.fork()
			w.tasks.Add(1)
			// A timer costs less than a sleeping goroutine, and there are thousands of sends.
			time.AfterFunc(at-w.ledger.now(), func() {
				defer w.tasks.Done()
				if e.service.entry == viaQueue {
					w.brokers[e.service].publish(e)
				} else {
					w.request(ctx, e, r, e.slowReader && i == 0)
				}
			})
		}
	}
}

// close stops every process. Package synctest then fails the test if a goroutine is left.
func (w *world) close() {
	w.stop()
	w.tasks.Wait()
	time.Sleep(10 * time.Minute) // for net/http's own timeouts
}

func (w *world) workersOf(s *service) []*host {
	return slices.DeleteFunc(slices.Clone(w.workers), func(h *host) bool { return h.service != s })
}

// checkResult allows an empty result, because operators and large responses store none.
func (w *world) checkResult(e *event, result []byte) {
	if len(result) > 0 && string(result) != e.name && (!e.large || len(result) != len(largeResponse)) {
		w.t.Errorf("wrong result: %.40q\n%s", result, w.ledger.timeline(e))
	}
}

// check fails the test on an error that no fault explains.
func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Error(err)
	}
}

// sleep returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool { return backoff.Sleep(ctx, d) == nil }
