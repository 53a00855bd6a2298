package simulation

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"
)

// This file derives a simulation's scenario from its seed: the servers, services, events and faults.

const (
	faultPeriod = 2 * time.Hour
	// Faults and events cluster in incidents. Spread evenly, they would rarely overlap.
	incidents         = 24
	incidentSpan      = 40 * time.Second
	eventsPerIncident = 16
	// burstSize is enough concurrent events to make the SDK batch calls and open streams.
	burstSize = 80
	// Most seeds set a short retry period, because the default makes a run half as long again.
	retryPeriodDefault = time.Hour
	retryPeriodShort   = 10 * time.Minute
)

// entry is the way an event reaches its handler.
type entry string

const (
	viaQueue      entry = "queue"
	viaMiddleware entry = "middleware"
	viaProxy      entry = "proxy"
	viaCaller     entry = "caller"
)

// plan is everything that a seed selects before the run starts.
type plan struct {
	random
	servers  int // one runs the embedded store; several share the model store
	https    bool
	services []*service
	events   []*event
	faults   []plannedFault
	period   time.Duration // in which the faults begin and the events are sent
}

// service is one Warifu consumer and the configuration of its workers.
type service struct {
	name        string
	entry       entry
	policy      policy        // at the start
	window      time.Duration // in which an event can be redelivered
	wait        time.Duration // of a claim, for another attempt to end
	workers     int
	fileJournal bool // runs without a grant are logged to disk, not to memory
	openAtStart bool // the client fails open until it has fetched the policy

	brokerIDs        bool // the event ID is the broker's sequence number
	eventTimes       bool
	deliveryLimit    int
	marksUnavailable bool // the handler marks an outage of its database
	handlerTimeout   time.Duration
	retryPeriod      time.Duration
	recovers         bool // after an expired lease, workers look up whether the effect happened
	looksUpSteps     bool // they do so for an open step

	batchSize, concurrency int // 0 unless the workers have a batch handler
	batchWait              time.Duration
}

func (s *service) retention() time.Duration { return 2 * s.window }

type policy struct {
	hold, failOpen bool // an expired lease allows no takeover; handlers run without a grant in an outage
	lease          time.Duration
}

// event is one business event, and the behaviour of its sender and its handler.
type event struct {
	random
	name       string
	service    *service
	sentAt     []time.Duration // the first send, then the duplicates
	key        string
	work       time.Duration
	failure    failure
	failures   int  // how many runs fail
	cancelable bool // the handler stops when its context ends
	large      bool // a message near the broker's limit, or a response above the stored size
	slowReader bool
	style      callStyle // set if the entry is viaCaller
	prompt     bool      // nothing may delay it
	blame      blame     // set if its service has batches
	trapped    atomic.Bool

	steps      []*step // if set, they replace the work and the failure
	concurrent bool    // the first two steps
}

type failure string

const (
	failsBeforeEffect failure = "fails before its effect"
	failsAfterEffect  failure = "fails after its effect"
	panicsAfterEffect failure = "panics after its effect"
	killsAfterEffect  failure = "kills the process after its effect"
	hangs             failure = "hangs before its effect"
	timesOut          failure = "fails without an effect, but cannot tell"
)

type plannedFault struct {
	random
	kind         *faultKind
	at, duration time.Duration
}

func newPlan(seed uint64) *plan {
	p := &plan{random: newRandom(seed), period: faultPeriod}
	p.servers, p.https = pick(p.random, 1, 1, 1, 2, 2, 3), p.chance(0.5)
	for i, e := range []entry{viaQueue, viaProxy, pick(p.random, viaQueue, viaMiddleware), viaCaller} {
		p.services = append(p.services, newService(p.random, fmt.Sprintf("%s%d", e, i), e))
	}
	for _, s := range p.services {
		if s.retryPeriod = retryPeriodShort; seed%8 == 7 {
			s.retryPeriod = retryPeriodDefault
		}
	}
	if seed%4 == 2 {
		p.addRecovery()
	}
	// A subset keeps frequent faults from hiding the bugs that rare ones expose.
	var kinds []*faultKind
	for share := pick(p.random, 0.15, 0.3, 0.6); len(kinds) < 2; {
		for i := range faultKinds {
			if p.chance(share) {
				kinds = append(kinds, &faultKinds[i])
			}
		}
	}
	p.addPrologue()
	const slot = (faultPeriod - prologue - 10*time.Minute) / incidents
	for i := range incidents {
		p.addIncident(prologue+time.Duration(i)*slot+p.upTo(slot), kinds)
	}
	p.addDuplicatedBadMessages()
	p.addAimedFaults(newRandom(^seed))
	switch r := newRandom(seed ^ 1<<63); {
	case seed%8 == 5:
		p.keepOnlySteps(r)
	case hasBatches(seed):
		p.keepOnlyBatches(r)
	default:
		p.addSteps(r, stepEvents, stepFaults)
	}
	return p
}

func newService(r random, name string, e entry) *service {
	s := &service{
		name: name, entry: e, policy: newPolicy(r), window: pick(r, 4*time.Hour, 24*time.Hour),
		workers: pick(r, 1, 2, 2, 3), fileJournal: r.chance(0.7), wait: pick(r, 0, 0, 10*time.Second),
	}
	s.openAtStart = s.policy.failOpen && r.chance(0.3)
	if e == viaQueue {
		s.brokerIDs, s.eventTimes, s.deliveryLimit = r.chance(0.4), r.chance(0.5), pick(r, 5, 20)
		s.marksUnavailable, s.handlerTimeout = r.chance(0.3), pick(r, 0, handlerTimeout)
	}
	return s
}

func newPolicy(r random) policy {
	p := pick(r, policy{}, policy{hold: true}, policy{failOpen: true})
	p.lease = pick(r, 30*time.Second, 30*time.Second, 30*time.Second, time.Minute)
	return p
}

func (p *plan) addIncident(at time.Duration, kinds []*faultKind) {
	first := len(p.faults)
	for range pick(p.random, 1, 2, 2, 3, 4) {
		p.faults = append(p.faults, plannedFault{
			p.fork(), pick(p.random, kinds...), at + p.upTo(incidentSpan), p.between(pick(p.random, time.Second, 20*time.Second), 3*time.Minute),
		})
	}
	for range eventsPerIncident {
		p.addEvent(pick(p.random, p.services...), at-incidentSpan/2+p.upTo(2*incidentSpan)).addDifficulty()
	}
	// Senders repeat old events during an incident, and recent ones when a fault ends.
	for range eventsPerIncident {
		pick(p.random, p.events...).resend(at + p.upTo(2*incidentSpan))
		f := pick(p.random, p.faults[first:]...)
		pick(p.random, p.events[len(p.events)-eventsPerIncident:]...).resend(f.at + f.duration + p.upTo(5*time.Second))
	}
	if p.chance(0.25) {
		p.addBadMessages(at + p.upTo(incidentSpan))
	}
	if p.chance(0.1) {
		s, start := pick(p.random, p.services...), p.faults[len(p.faults)-1].at-time.Second
		for range burstSize {
			p.addEvent(s, start+p.upTo(1200*time.Millisecond))
		}
	}
}

func (p *plan) addEvent(s *service, at time.Duration) *event {
	e := &event{random: p.fork(), name: fmt.Sprint("e", len(p.events)), service: s, sentAt: []time.Duration{at}}
	e.work = e.between(time.Millisecond, 100*time.Millisecond)
	if s.entry == viaCaller {
		e.style = callStyle{usesClaim: e.chance(0.5), ownID: e.chance(0.5)}
	}
	for range pick(e.random, 0, 0, 1, 2) {
		after := e.between(pick(e.random, time.Millisecond, 10*time.Second, 10*time.Second), pick(e.random, 3*time.Minute, time.Hour))
		e.resend(at + after)
	}
	p.events = append(p.events, e)
	return e
}

func (e *event) resend(at time.Duration) {
	if !e.service.brokerIDs && at > e.sentAt[0] { // a resent message would get a new broker ID
		e.sentAt = append(e.sentAt, min(at, faultPeriod))
	}
}

// addDifficulty may make the event slow, failing or large, or give it an order key.
func (e *event) addDifficulty() {
	e.cancelable = e.service.entry != viaProxy && e.chance(0.5)
	if e.chance(0.4) {
		e.work = e.between(5*time.Second, 90*time.Second)
	}
	if e.chance(0.1) {
		e.failure, e.failures = pick(e.random, failsBeforeEffect, failsAfterEffect, panicsAfterEffect), pick(e.random, 1, 1, 2)
	}
	if e.service.entry != viaQueue {
		e.large = e.chance(0.04)
		e.slowReader = e.large && e.chance(0.5)
		return
	}
	if e.failure == failsBeforeEffect && e.chance(0.3) {
		e.failures = alwaysFails // a poison message
	}
	if e.large = e.chance(0.05); !e.large && e.chance(0.3) {
		e.key = fmt.Sprint("k", e.IntN(8))
	}
}

// progressBound is how soon after the last fault and the last send every event must have ended. Half
// an hour covers ten minutes of clock suspicion, a stalled reader, and the operator's rounds. Each
// bad message of a key may then hold that key for a retry period, and a crash restarts that period.
func (p *plan) progressBound() time.Duration {
	bad, most := map[string]int{}, 1
	for _, e := range p.events {
		if e.key != "" && e.failures == alwaysFails {
			bad[e.key]++
			most = max(most, bad[e.key])
		}
	}
	return 30*time.Minute + time.Duration(most+1)*p.queueService().retryPeriod
}

func (p *plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d servers, HTTPS %t, %d events, %d faults", p.servers, p.https, len(p.events), len(p.faults))
	for _, s := range p.services {
		fmt.Fprintf(&b, "\n%+v", *s)
	}
	return b.String()
}
