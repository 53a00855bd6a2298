package simulation

import (
	"context"
	"fmt"
	"time"
)

// This file has the faults that roll out a new worker configuration: another consumer name, or observe
// mode, in which every handler runs and Warifu only reports what it would have decided.

// deployment is the configuration that a worker reads as it starts.
type deployment struct {
	consumer string // the service's name, or an alias
	observes bool
}

// renameConsumer adds an alias and deploys it, or returns to an earlier name.
func renameConsumer(ctx context.Context, f fault) {
	s := pick(f.random, f.plan.services...)
	name := s.name + pick(f.random, "", "-b", "-c", "-d", "-e")
	if name != s.name {
		f.operator.addAlias(ctx, s, name)
	}
	f.deploy(ctx, s, "rename to "+name, func(d *deployment) { d.consumer = name })
}

// switchObserveMode leaves out the first service, because an observing worker does not detect the
// messages that kill it.
func switchObserveMode(ctx context.Context, f fault) {
	s := pick(f.random, f.plan.services[1:]...)
	observes := !f.workersOf(s)[0].deployed.Load().observes
	f.deploy(ctx, s, fmt.Sprint("observe mode ", observes), func(d *deployment) { d.observes = observes })
}

// deploy restarts one worker at a time, so that old and new workers run side by side.
func (f fault) deploy(ctx context.Context, s *service, name string, change func(*deployment)) {
	workers := f.workersOf(s)
	f.kind = &faultKind{name: name}
	f.duration /= time.Duration(len(workers))
	for _, h := range workers {
		next := *h.deployed.Load()
		change(&next)
		h.deployed.Store(&next)
		f.restart(ctx, []*host{h}, f.chance(0.2))
		sleep(ctx, f.duration)
	}
}
