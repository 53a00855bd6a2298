package simulation

import (
	"fmt"
	"slices"
	"time"
)

// This file turns a plan into one whose queue workers have a batch handler.

const (
	// batchPeriod is shorter than faultPeriod, so that the quick test run can afford a batch seed.
	batchPeriod = 40 * time.Minute
	// Messages arrive in bursts, because the ordinary ones are too sparse to share a batch.
	bursts       = 16
	burstSizeMax = 16
	burstSpan    = 60 * time.Millisecond
)

// blame is how a batch handler tells of an event's failure.
type blame string

const (
	failsItem blame = "fails the item"
	omitsItem blame = "omits the item"
	// endsBatch means that the handler completes the items before the event, and returns the error.
	endsBatch blame = "ends the batch"
	// failsBatch means that it returns the error without any report.
	failsBatch blame = "fails the batch"
)

func hasBatches(seed uint64) bool { return seed%8 == 3 || seed%16 == 10 }

// keepOnlyBatches drops the events of the other services, which other seeds cover. A batch handler has no steps.
func (p *plan) keepOnlyBatches(r random) {
	queues := slices.DeleteFunc(slices.Clone(p.services), func(s *service) bool { return s.entry != viaQueue })
	for _, s := range p.services {
		if s.entry != viaQueue {
			s.workers = 1
			continue
		}
		s.batchSize, s.batchWait, s.concurrency = pick(r, 4, 8, 500), pick(r, 30*time.Millisecond, 100*time.Millisecond), pick(r, 2, 4, 16)
		s.wait = 0 // a batch refuses to wait for another attempt
	}
	p.period = batchPeriod
	p.faults = slices.DeleteFunc(p.faults, func(f plannedFault) bool { return f.at > p.period })
	own := plan{random: r, services: p.services, events: p.events}
	for range bursts {
		own.addBurst(pick(r, queues...), max(pick(r, p.faults...).at-r.between(time.Millisecond, incidentSpan), prologue))
	}
	p.events = slices.DeleteFunc(own.events, func(e *event) bool { return e.service.entry != viaQueue || e.sentAt[0] > p.period })
	for _, e := range p.events {
		e.sentAt = slices.DeleteFunc(e.sentAt, func(at time.Duration) bool { return at > p.period })
		e.blame = pick(r, failsItem, endsBatch, failsBatch, failsBatch)
		if (e.failure == failsBeforeEffect || e.failure == failsAfterEffect) && e.failures != alwaysFails && r.chance(0.25) {
			e.blame = omitsItem
		}
	}
}

// addBurst adds events that arrive together, with some of their duplicates.
func (p *plan) addBurst(s *service, at time.Duration) {
	key := fmt.Sprint("burst", len(p.events))
	if s == p.queueService() && p.chance(0.25) {
		p.addBadMessage(at)
	}
	for range 2 + p.IntN(burstSizeMax-1) {
		e := p.addEvent(s, at+p.upTo(burstSpan))
		switch {
		case e.chance(0.25):
			e.addDifficulty()
		case e.chance(0.15):
			e.failure, e.failures = pick(e.random, failsBeforeEffect, failsBeforeEffect, failsAfterEffect), pick(e.random, 1, 3, 6)
		}
		if !e.large && e.chance(0.25) {
			e.key = key + pick(e.random, "a", "b")
		}
		if e.chance(0.15) {
			e.resend(e.sentAt[0] + e.upTo(burstSpan))
		}
	}
}

// addBadMessage adds an event that hangs, or whose every run panics or kills the worker.
func (p *plan) addBadMessage(at time.Duration) {
	e := p.addEvent(p.queueService(), at+p.upTo(burstSpan))
	e.failure, e.failures, e.cancelable = pick(p.random, hangs, hangs, panicsAfterEffect, killsAfterEffect), alwaysFails, p.chance(0.5)
	if e.failure == hangs {
		e.failures = pick(p.random, 1, 2)
	}
}
