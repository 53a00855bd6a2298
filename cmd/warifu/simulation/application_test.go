package simulation

import (
	"context"
	"fmt"
	"time"
)

// This file has the faults of the application itself: messages whose handlers fail, hang or kill the
// worker, an outage of the handlers' database, and a wrong configuration.

const (
	// prologue is the first part of a run. It has bad messages but no faults, so nothing excuses the
	// delay of a healthy event.
	prologue       = 8 * time.Minute
	alwaysFails    = 1000 // a number of failures that means every run fails
	handlerTimeout = 2 * time.Minute
	// hangTime ends a hang on a service without a handler timeout.
	hangTime = 3 * time.Minute
)

// queueService is the service that has the application's faults.
func (p *plan) queueService() *service { return p.services[0] }

// addPrologue adds a hanging message with 20 more behind its order key, and 20 poison messages. Messages
// with one order key run one at a time. The 20 healthy events that follow must still be handled promptly.
func (p *plan) addPrologue() {
	at := time.Minute
	p.addFailing(at, 1, hangs, 1, "stuck")
	p.addFailing(at+time.Second, 20, "", 0, "stuck")
	p.addFailing(at+2*time.Second, 20, failsBeforeEffect, alwaysFails, "")
	p.events[len(p.events)-1].large = true
	for i := range 20 {
		p.addEvent(p.queueService(), at+time.Duration(i+1)*5*time.Second).prompt = true
	}
}

// addFailing adds events whose first runs fail in the given way, the given number of times. With no
// failure they are healthy. key is their order key, if any.
func (p *plan) addFailing(at time.Duration, events int, how failure, times int, key string) {
	for range events {
		e := p.addEvent(p.queueService(), at+p.upTo(time.Second))
		e.sentAt, e.failure, e.failures, e.key, e.cancelable = e.sentAt[:1], how, times, key, e.chance(0.5)
	}
}

// addBadMessages adds one kind of bad message to an incident.
func (p *plan) addBadMessages(at time.Duration) {
	key := fmt.Sprint("bad", len(p.events))
	switch p.IntN(4) {
	case 0: // poison messages
		p.addFailing(at, 6, failsBeforeEffect, alwaysFails, "")
	case 1: // a poison message, with healthy ones behind its order key
		p.addFailing(at, 1, failsBeforeEffect, alwaysFails, key)
		p.addFailing(at+time.Second, 20, "", 0, key)
	case 2: // handlers that hang once or twice
		p.addFailing(at, 2, hangs, pick(p.random, 1, 2), "")
	case 3: // a message that kills its worker, among healthy ones
		p.addFailing(at, 1, killsAfterEffect, alwaysFails, "")
		p.addFailing(at, 6, "", 0, "")
	}
}

// addDuplicatedBadMessages adds events whose every run has an effect and then fails or kills the worker. Their
// duplicates arrive throughout the retry period and after it, and must share one schedule and one last try.
func (p *plan) addDuplicatedBadMessages() {
	for _, how := range []failure{failsAfterEffect, panicsAfterEffect, pick(p.random, failsAfterEffect, killsAfterEffect)} {
		at := prologue + p.upTo(faultPeriod/2)
		p.addFailing(at, 1, how, alwaysFails, "")
		e := p.events[len(p.events)-1]
		e.work = e.between(time.Millisecond, 20*time.Second)
		for range 4 {
			e.resend(at + time.Second + e.between(time.Second, 2*retryPeriodShort))
		}
	}
}

// failDatabase takes down the handlers' own database, which does not affect Warifu.
func failDatabase(ctx context.Context, f fault) {
	defer f.ledger.beginFault(f.kind.name, nil, harmless)()
	defer f.databaseDown.set()()
	sleep(ctx, f.duration)
}

// deployWrongID leaves the supervisor restarting workers that cannot find any event ID.
func deployWrongID(ctx context.Context, f fault) {
	workers := f.workersOf(f.plan.queueService())
	correct := f.wrongID.set()
	f.restart(ctx, workers, false)
	sleep(ctx, f.duration)
	correct()
	f.restart(ctx, workers, false)
}

// crashRepeatedly crashes the queue's workers each time the broker has redelivered their messages.
func crashRepeatedly(ctx context.Context, f fault) {
	defer f.ledger.beginFault(f.kind.name, nil, harmless)()
	for range 6 {
		for _, h := range f.workersOf(f.plan.queueService()) {
			h.current.Load().crash()
		}
		sleep(ctx, ackTimeout+f.upTo(10*time.Second))
	}
}
