package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// This file adds events whose handlers have steps to a plan, and the faults that are aimed at them.

const (
	stepEvents = 72
	stepFaults = 4
	// stepEnded is what those faults wait for: a step's function has returned, and nothing is saved yet.
	stepEnded outcome = "ends a step"
)

var stepNames = []string{"reserve", "charge", "mail"}

// step is one effect of a handler.
type step struct {
	name     string
	held     bool
	work     time.Duration
	failure  failure
	failures int // how many of its calls fail
}

var stepFaultKinds = []faultKind{
	{"outage at a step", func(ctx context.Context, f fault) { cutAtOutcome(ctx, f, stepEnded) }},
	{"crash at a step", crashAtStep},
}

// addSteps has its own generator, so that it leaves the rest of the plan unchanged.
func (p *plan) addSteps(r random, events, faults int) {
	services := slices.DeleteFunc(slices.Clone(p.services), func(s *service) bool { return s.entry == viaProxy })
	for _, s := range services {
		s.looksUpSteps = r.chance(0.5)
	}
	own := plan{random: r, events: p.events}
	for range events {
		at := pick(r, p.faults...).at - incidentSpan/2 + r.upTo(incidentSpan)
		own.addEvent(pick(r, services...), max(at, prologue)).addSteps()
	}
	for i := range faults {
		at := pick(r, own.events[len(p.events):]...).sentAt[0] - time.Second
		p.faults = append(p.faults, plannedFault{r.fork(), &stepFaultKinds[min(i%4/3, 1)], at, r.between(5*time.Second, 3*time.Minute)})
	}
	p.events = own.events
}

func (e *event) addSteps() {
	e.style.usesClaim, e.cancelable, e.concurrent = false, e.chance(0.5), e.chance(0.3)
	for _, name := range stepNames {
		s := &step{name: name, held: e.chance(0.4), work: e.between(time.Millisecond, pick(e.random, time.Second, 40*time.Second))}
		if e.steps = append(e.steps, s); !e.chance(0.15) {
			continue
		}
		s.failure, s.failures = pick(e.random, failsBeforeEffect, failsAfterEffect, timesOut, panicsAfterEffect, hangs), pick(e.random, 1, 1, 2)
		switch queued := e.service.entry == viaQueue; {
		case s.failure == panicsAfterEffect && e.concurrent, s.failure == hangs && !queued:
			s.failure = failsAfterEffect
		case s.failure == failsBeforeEffect && queued && e.chance(0.3):
			s.failures = alwaysFails
		case s.failure == timesOut && s.held && e.chance(0.5): // enough for a dead letter, if they counted
			s.failures = maxAttempts + 1
		}
	}
}

func (s *step) String() string {
	return fmt.Sprintf("%s: held %t, work %s, %d times %q", s.name, s.held, s.work, s.failures, s.failure)
}

// crashAtStep kills the next worker between a step's function and its save.
func crashAtStep(ctx context.Context, f fault) {
	select {
	case worker := <-f.outcomeTraps[outcomeTrap{stepEnded, f.chance(0.7)}]:
		f.restart(ctx, []*host{worker}, true)
	case <-time.After(outcomeWait):
	}
}
