package simulation

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// A fault at a random time rarely hits a step that takes a millisecond. The faults in this file wait
// for such a step: the copy of a message to another queue, a worker's drain (its graceful shutdown),
// the report of a handler's outcome, or a disk write. beginFault and set each return the function that ends their effect.

const (
	aimedFaults = 10
	// outcomeWait is how long a fault waits for a handler to end.
	outcomeWait = 5 * time.Minute
	// drainTimeout is the consumer loop's default.
	drainTimeout = 25 * time.Second
)

var aimedKinds = []faultKind{
	{"trap at a copy", trapCopies},
	{"outage during a drain", breakDrain},
	{"crash in a disk write", crashInWrite},
	{"outage at a success", func(ctx context.Context, f fault) { cutAtOutcome(ctx, f, succeeded) }},
	{"outage at a failure", func(ctx context.Context, f fault) { cutAtOutcome(ctx, f, failed) }},
}

// addAimedFaults has its own generator, so that a new kind leaves the rest of each plan unchanged.
func (p *plan) addAimedFaults(r random) {
	ordinary := len(p.faults)
	for i := range aimedFaults {
		during := p.faults[r.IntN(ordinary)]
		p.faults = append(p.faults, plannedFault{r.fork(), &aimedKinds[i%len(aimedKinds)], during.at + r.upTo(incidentSpan), r.between(5*time.Second, 2*time.Minute)})
	}
}

// trapCopies makes the broker fail copies for the fault's duration.
func trapCopies(ctx context.Context, f fault) {
	defer f.ledger.beginFault(f.kind.name, nil, harmless)()
	defer f.brokers[f.plan.queueService()].copyTrap.set()()
	sleep(ctx, f.duration)
}

// trapCopy publishes a copy of a message. While the trap is set, the call fails and the worker stops
// or crashes. It hits each event once, because no client can save a message whose copies all fail
// until its delivery limit. For the same reason, it never crashes a worker that holds a last delivery.
func (a adapter) trapCopy(e *event, publish func()) error {
	if !a.copyTrap.active() || e.trapped.Swap(true) {
		return a.call(publish)
	}
	stored, crash := a.chance(0.5), a.chance(0.3)
	if stored {
		_ = a.call(publish) // the response is lost
	}
	if crash && !a.holdsLastDelivery() {
		a.worker.crash()
	} else {
		a.worker.drain()
	}
	time.Sleep(time.Millisecond)
	return errBroker
}

func (a adapter) holdsLastDelivery() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(a.messages, func(m *message) bool { return m.holder == a.worker && m.deliveries == m.event.service.deliveryLimit })
}

// breakDrain cuts draining workers off as they stop fetching, or as they cancel their handlers.
func breakDrain(ctx context.Context, f fault) {
	workers, delay := f.someWorkers(), pick(f.random, 0, 0, drainTimeout-time.Millisecond)
	cut := fault{plannedFault{random: f.fork(), kind: f.kind, duration: f.duration}, f.simulation}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if sleep(ctx, delay); cut.chance(0.3) {
			loseBrokerCalls(ctx, cut)
		} else {
			cut.setCondition(ctx, workers, pick(cut.random, partitioned, lossy))
		}
	}()
	f.restart(ctx, workers, false)
	<-done
}

// outcomeTrap selects the runs that a fault waits for.
type outcomeTrap struct {
	outcome
	inQueue bool
}

func newOutcomeTraps() map[outcomeTrap]chan *host {
	traps := map[outcomeTrap]chan *host{}
	for _, trap := range []outcomeTrap{{succeeded, false}, {succeeded, true}, {failed, false}, {failed, true}, {stepEnded, false}, {stepEnded, true}} {
		traps[trap] = make(chan *host)
	}
	return traps
}

// cutAtOutcome cuts off the next worker whose handler ends with that outcome, before it can send its completion,
// release or save. Half of the time, the worker is also told to stop.
func cutAtOutcome(ctx context.Context, f fault, o outcome) {
	var worker *host
	select {
	case worker = <-f.outcomeTraps[outcomeTrap{o, f.chance(0.7)}]:
	case <-time.After(outcomeWait):
		return
	}
	workers := []*host{worker}
	var restart sync.WaitGroup
	defer restart.Wait()
	if f.chance(0.5) {
		restart.Go(func() { f.restart(ctx, workers, false) })
	}
	f.setCondition(ctx, workers, pick(f.random, partitioned, partitioned, lossy))
}

// trapOutcome gives a waiting cutAtOutcome time to begin.
func (p *process) trapOutcome(o outcome) {
	select {
	case p.sim.outcomeTraps[outcomeTrap{o, p.service.entry == viaQueue}] <- p.host:
		time.Sleep(time.Microsecond)
	default:
	}
}

// crashInWrite cuts the embedded store's power between two steps of one of its next writes.
func crashInWrite(ctx context.Context, f fault) {
	if f.sharedStore != nil {
		return
	}
	h := f.servers[0]
	p := h.current.Load()
	p.writesLeft.Store(1 + f.Int64N(8))
	select {
	case <-p.life.Done():
		defer f.ledger.beginFailure(f.kind.name, []*host{h}, outage)()
		sleep(ctx, restartDelayMax)
	case <-time.After(f.duration):
		p.writesLeft.Store(0)
	}
}

// trappedDisk is the process's disk. It fails the power before the write that uses up writesLeft.
func (p *process) trappedDisk() vfs.FS {
	return errorfs.Wrap(p.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && p.writesLeft.Load() > 0 && p.writesLeft.Add(-1) == 0 {
			p.sim.network.disconnect(p) // first, so that no write after the copy is acknowledged
			p.diskAfterCrash()
			p.kill()
		}
		return nil
	}))
}
