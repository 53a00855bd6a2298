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
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// simulation is one run of a plan: its servers, workers, brokers, network and operator, on virtual time.
type simulation struct {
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
	outcomeTraps     map[outcomeTrap]chan *host
	slept            atomic.Int64 // nanoseconds that the hosts have been suspended

	tasks sync.WaitGroup
	stop  context.CancelFunc
}

func newSimulation(t *testing.T, p *plan) *simulation {
	t.Helper()
	output := log.Writer()
	t.Cleanup(func() { log.SetOutput(output) })
	log.SetOutput(io.Discard) // net/http reports every broken handshake and panic there

	sim := &simulation{t: t, plan: p, dir: t.TempDir(), brokers: map[*service]*broker{}}
	sim.outcomeTraps = newOutcomeTraps()
	sim.ledger = newLedger(p, sim.now)
	sim.check(os.WriteFile(sim.pageTokenKeyFile(), []byte(rand.Text()), 0o600))
	for i := range p.servers {
		sim.servers = append(sim.servers, &host{random: p.fork(), sim: sim, name: fmt.Sprintf("server%c", 'a'+i)})
	}
	if p.servers > 1 {
		sim.sharedStore = newSharedStore(sim.now)
	}
	for _, s := range p.services {
		for i := range s.workers {
			h := &host{random: p.fork(), sim: sim, name: fmt.Sprintf("%s%c", s.name, 'a'+i), service: s}
			h.deployed.Store(&deployment{consumer: s.name})
			sim.workers = append(sim.workers, h)
		}
		sim.brokers[s] = &broker{random: p.fork(), sim: sim, changed: make(chan struct{})}
	}
	sim.network = newNetwork(sim)
	sim.operator = newOperator(sim)
	return sim
}

// pageTokenKeyFile is shared, so that each server accepts the page tokens of the others.
func (sim *simulation) pageTokenKeyFile() string { return filepath.Join(sim.dir, "page-token.key") }

// run returns when every event has ended, or at the progress bound.
func (sim *simulation) run() {
	ctx := sim.startServers()
	sim.operator.setUp(ctx)
	for _, h := range sim.workers {
		sim.tasks.Go(func() { h.supervise(ctx, runWorker) })
	}
	sim.tasks.Go(func() { sim.operator.watch(ctx) })
	sim.sendEvents(ctx)

	var faults sync.WaitGroup
	for _, f := range sim.plan.faults {
		faults.Go(func() {
			sleep(ctx, f.at-sim.ledger.now())
			f.kind.inject(ctx, fault{f, sim})
		})
	}
	faults.Wait()
	sleep(ctx, sim.plan.period-sim.ledger.now())

	var unread error
	for range sim.plan.progressBound() / time.Minute {
		sleep(ctx, time.Minute)
		unread = sim.operator.readFindings(ctx)
		if unread == nil && len(sim.ledger.judge().violations) == 0 {
			return
		}
	}
	sim.check(unread) // the judge would report it as findings that were never raised
}

// startServers returns a context that ends when the simulation closes.
func (sim *simulation) startServers() (ctx context.Context) {
	ctx, sim.stop = context.WithCancel(context.Background())
	for _, h := range sim.servers {
		sim.tasks.Go(func() { h.supervise(ctx, runServer) })
	}
	return ctx
}

func (sim *simulation) sendEvents(ctx context.Context) {
	for _, e := range sim.plan.events {
		for i, at := range e.sentAt {
			r := e.fork()
			sim.tasks.Add(1)
			// A timer costs less than a sleeping goroutine, and there are thousands of sends.
			time.AfterFunc(at-sim.ledger.now(), func() {
				defer sim.tasks.Done()
				if e.service.entry == viaQueue {
					sim.brokers[e.service].publish(e)
				} else {
					sim.request(ctx, e, r, e.slowReader && i == 0)
				}
			})
		}
	}
}

// close stops every process. Package synctest then fails the test if a goroutine is left.
func (sim *simulation) close() {
	sim.stop()
	sim.tasks.Wait()
	time.Sleep(10 * time.Minute) // for net/http's own timeouts
}

func (sim *simulation) workersOf(s *service) []*host {
	return slices.DeleteFunc(slices.Clone(sim.workers), func(h *host) bool { return h.service != s })
}

// checkResult allows an empty result, because operators and large responses store none.
func (sim *simulation) checkResult(e *event, result []byte) {
	if len(result) > 0 && string(result) != e.name && (!e.large || len(result) != len(largeResponse)) {
		sim.t.Errorf("result = %.40q, want the event's name\n%s", result, sim.ledger.timeline(e))
	}
}

// check fails the test on an error that no fault explains.
func (sim *simulation) check(err error) {
	sim.t.Helper()
	if err != nil {
		sim.t.Error(err)
	}
}

// sleep returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool { return backoff.Sleep(ctx, d) == nil }
