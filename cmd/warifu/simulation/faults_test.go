package simulation

import (
	"context"
	"fmt"
	"time"
)

// This file has the faults that a plan draws from. beginFault and set each return a function that ends
// their effect, hence the form "defer f()()".

type faultKind struct {
	name   string
	inject func(context.Context, fault)
}

var faultKinds = []faultKind{
	{"crash", func(ctx context.Context, f fault) { f.restart(ctx, f.someWorkers(), true) }},
	{"drain", func(ctx context.Context, f fault) { f.restart(ctx, f.someWorkers(), false) }},
	{"pause", pauseWorkers},
	{"crash", func(ctx context.Context, f fault) { f.restart(ctx, f.someServers(), true) }},
	{"drain", func(ctx context.Context, f fault) { f.restart(ctx, f.someServers(), false) }},
	{"pause", func(ctx context.Context, f fault) { f.setCondition(ctx, f.someServers(), paused) }},

	{"partition", func(ctx context.Context, f fault) { f.setCondition(ctx, f.someWorkers(), partitioned) }},
	{"lost responses", func(ctx context.Context, f fault) { f.setCondition(ctx, f.someWorkers(), lossy) }},
	{"dropped connections", func(_ context.Context, f fault) { f.breakLinks(func(l *link) { l.reset = true }) }},
	{"silent connections", func(_ context.Context, f fault) { f.breakLinks(func(l *link) { l.silent = true }) }},
	{"lost broker calls", loseBrokerCalls},

	{"store down", func(ctx context.Context, f fault) { f.impairStore(ctx, storeDown) }},
	{"store slow", func(ctx context.Context, f fault) { f.impairStore(ctx, storeSlow) }},
	{"store full", fillStore},

	{"wrong clock", wrongClock},
	{"start with a wrong clock", startWithWrongClock},
	{"wake from sleep", wakeFromSleep},

	{"handler's database down", failDatabase},
	{"wrong ID source", deployWrongID},
	{"crash loop", crashRepeatedly},

	{"policy change", changePolicy},
	{"key rotation", rotateKey},
	{"rename", renameConsumer},
	{"switch of observe mode", switchObserveMode},
}

func paused(h *host) *condition      { return &h.paused }
func partitioned(h *host) *condition { return &h.partitioned }
func lossy(h *host) *condition       { return &h.lossy }
func storeDown(h *host) *condition   { return &h.storeDown }
func storeSlow(h *host) *condition   { return &h.storeSlow }

// fault is one injection. Each reports its severity to the ledger, the simulation's record of what
// happened. An outage can excuse a lost lease. A survivable fault alone cannot, and a harmless one never.
type fault struct {
	plannedFault
	*simulation
}

func (f fault) someWorkers() []*host {
	return pick(f.random, []*host{pick(f.random, f.workers...)}, f.workersOf(pick(f.random, f.plan.services...)), f.workers)
}

func (f fault) someServers() []*host {
	return pick(f.random, []*host{pick(f.random, f.servers...)}, f.servers)
}

// severityOf is that of losing these hosts. Clients must survive the loss of one server of several.
func (f fault) severityOf(hosts []*host) severity {
	if hosts[0].service == nil && len(hosts) < len(f.servers) {
		return survivable
	}
	return outage
}

// setCondition puts the hosts in a condition for the fault's duration.
func (f fault) setCondition(ctx context.Context, hosts []*host, conditionOf func(*host) *condition) {
	defer f.ledger.beginFailure(f.kind.name, hosts, f.severityOf(hosts))()
	defer f.network.each(func(*link) {}) // wakes stalled readers
	for _, h := range hosts {
		defer conditionOf(h).set()()
	}
	sleep(ctx, f.duration)
}

func pauseWorkers(ctx context.Context, f fault) {
	workers := f.someWorkers()
	for _, h := range workers {
		f.ledger.paused(h, f.duration)
	}
	f.setCondition(ctx, workers, paused)
}

// restart crashes the hosts' processes, or drains them with a graceful shutdown, and lets them start again.
func (f fault) restart(ctx context.Context, hosts []*host, crash bool) {
	level := harmless // for a worker: the ledger knows when each process exited
	if hosts[0].service == nil {
		level = f.severityOf(hosts)
	}
	defer f.ledger.beginFailure(f.kind.name, hosts, level)()
	var stopping []*process
	for _, h := range hosts {
		defer h.down.set()()
		p := h.current.Load()
		if stopping = append(stopping, p); crash {
			p.crash()
		} else {
			f.ledger.drain(p)
			p.drain()
		}
	}
	for _, p := range stopping {
		<-p.life.Done()
	}
	sleep(ctx, pick(f.random, 0, f.duration))
}

func (f fault) breakLinks(change func(*link)) {
	defer f.ledger.beginFault(f.kind.name, f.servers, survivable)()
	f.network.each(func(l *link) {
		if l.client.owner != l.server.owner {
			change(l)
		}
	})
}

func loseBrokerCalls(ctx context.Context, f fault) {
	defer f.ledger.beginFault(f.kind.name, nil, harmless)()
	for _, b := range f.brokers {
		defer b.lossy.set()()
	}
	sleep(ctx, f.duration)
}

// impairStore is an outage even on one server, because its clients stay connected to it.
func (f fault) impairStore(ctx context.Context, conditionOf func(*host) *condition) {
	hosts := f.someServers()
	defer f.ledger.beginFailure(f.kind.name, hosts, outage)()
	for _, h := range hosts {
		defer conditionOf(h).set()()
	}
	sleep(ctx, f.duration)
}

// fillStore is harmless, because a full store still takes renewals and completions.
func fillStore(ctx context.Context, f fault) {
	defer f.ledger.beginFault(f.kind.name, nil, harmless)()
	defer f.storeFull.set()()
	f.ledger.storeFilled(f.duration)
	sleep(ctx, f.duration)
}

func (f fault) clockStep() time.Duration {
	return pick(f.random, f.between(time.Second, time.Hour), f.between(2*time.Hour, 120*time.Hour), 120*time.Hour)
}

func wrongClock(ctx context.Context, f fault) {
	f.withWrongClock(func(*host) { sleep(ctx, pick(f.random, f.duration, f.duration, f.duration, 5*f.duration)) })
}

func startWithWrongClock(ctx context.Context, f fault) {
	f.withWrongClock(func(h *host) {
		h.current.Load().crash()
		sleep(ctx, 2*time.Second+f.duration/2)
		if f.chance(0.7) {
			h.current.Load().crash()
		}
	})
}

// The documented limits of jump detection: a clock that is wrong for this long is believed.
const (
	believedWhileRunning = 10 * time.Minute
	believedAtStart      = time.Minute
)

// withWrongClock steps one server's clock, calls during, and then corrects the clock.
func (f fault) withWrongClock(during func(*host)) {
	h, step := pick(f.random, f.servers...), f.clockStep()
	step = pick(f.random, step, step, -step)
	// A store can keep the right time only if its host's clock or its own last reading is right.
	p := h.current.Load()
	if !p.listening() || p.storeTime.LastTime().Suspect() || !h.clockError.CompareAndSwap(0, int64(step)) {
		return
	}
	defer h.clockError.Store(0)
	defer f.ledger.beginFault(fmt.Sprintf("%s (%s)", f.kind.name, step.Round(time.Second)), []*host{h}, outage)()
	start, believed := f.ledger.now(), make(chan time.Duration, 1)
	time.AfterFunc(time.Second, func() {
		if p.exited() {
			believed <- believedAtStart
		} else {
			believed <- believedWhileRunning
		}
	})
	during(h)
	f.ledger.clockStepped(start)
	f.ledger.locked(func() { f.ledger.wrongClocks = append(f.ledger.wrongClocks, span{start, f.ledger.now()}) })
	if limit := <-believed; f.sharedStore == nil && step > time.Hour && f.ledger.now()-start >= limit {
		f.ledger.wrongClockBelieved(start)
	}
}

// wakeFromSleep moves the true time, and every wall clock with it.
func wakeFromSleep(_ context.Context, f fault) {
	// Frequent sleeps would expire every record, which excuses every repeat.
	if f.slept.Load() > int64(time.Hour) && f.chance(0.9) || f.servers[0].clockError.Load() != 0 {
		return
	}
	step := f.clockStep()
	defer f.ledger.beginFault(fmt.Sprintf("%s (%s)", f.kind.name, step.Round(time.Second)), f.servers, outage)()
	f.slept.Add(int64(step))
	f.ledger.clockStepped(f.ledger.now())
}

func changePolicy(ctx context.Context, f fault) {
	f.operator.putPolicy(ctx, pick(f.random, f.plan.services...), newPolicy(f.random))
}

// keyOverlap outlasts the sleeps of one incident.
const keyOverlap = 28 * 24 * time.Hour

// rotateKey restarts the workers with the new key, sometimes after the old one has expired.
func rotateKey(ctx context.Context, f fault) {
	overlap, level := pick(f.random, time.Second, keyOverlap), outage
	if overlap == keyOverlap {
		level = harmless
	}
	defer f.ledger.beginFault(f.kind.name, f.workers, level)()
	f.operator.rotateKey(ctx, overlap)
	sleep(ctx, f.duration)
	f.kind = &faultKind{name: "restart with the new key"}
	f.restart(ctx, f.workers, false)
}
