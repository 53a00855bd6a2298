package reliability_test

import (
	"fmt"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// The nemesis test injects random failovers, pauses and locks. This file records those faults and what
// the clients saw, so that the checker can decide afterwards whether a guarantee was broken.

// period is a time span on the test's clock.
type period struct{ from, until time.Time }

func since(from time.Time) period { return period{from, time.Now()} }

func (p period) overlaps(q period) bool { return !p.from.After(q.until) && !q.from.After(p.until) }

// failover lasts from the end of the old primary until the new one accepts writes.
type failover struct {
	period
	lagSince time.Time // earlier commits survive; zero if all do
	markedAt time.Time // when a server detected the loss
}

func (f *failover) lossy() bool { return !f.lagSince.IsZero() }

// heldLock is a database lock that the test held.
type heldLock struct {
	period
	// blocksRecovery is set for a table lock after a failover. A server loads nothing from a new
	// primary before it has looked up its last records there.
	blocksRecovery bool
}

// acceptedMark records that an operator accepted the loss of commits in a failover. From that time
// on, servers may refuse events that were created up to the horizon as TOO_OLD.
type acceptedMark struct{ from, horizon time.Time }

// request describes one delivery of an event.
type request struct {
	server int
	name   string // of the consumer
	wait   time.Duration
	sent   time.Time
}

// grantedRun is a grant that a worker acted on.
type grantedRun struct {
	request
	grant   warifu.Grant
	started time.Time
	effect  bool // otherwise the worker releases the grant
	large   bool // the result is over the consumer's limit
}

// finalAnswer is an answer after which a broker would not deliver the event again.
type finalAnswer struct {
	request
	received time.Time
	tooOld   bool
	result   string
}

// failedDelivery ended with an error that is not transient.
type failedDelivery struct {
	period
	event  string
	server int
	err    error
}

// eventHistory is what the workers saw of one event.
type eventHistory struct {
	id      string
	created time.Time
	runs    []grantedRun
	answers []finalAnswer
}

// keyProbe is a server's decision on a revoked key.
type keyProbe struct {
	key      string
	revoked  time.Time
	server   int
	sent     time.Time
	accepted bool
}

// faultLedger records the faults and what clients saw, independently of the database. Its methods are
// safe for concurrent use. The checker reads its fields after all writers have stopped.
type faultLedger struct {
	start time.Time

	mu         sync.Mutex
	failovers  []*failover
	outages    [2][]period // in which a server did not answer
	locks      []heldLock
	marks      []acceptedMark
	events     []*eventHistory
	failures   []failedDelivery
	probes     []keyProbe
	violations map[violationClass][]string
}

func newFaultLedger() *faultLedger {
	return &faultLedger{start: time.Now(), violations: map[violationClass][]string{}}
}

// clock formats a time as the seconds since the start of the run.
func (l *faultLedger) clock(at time.Time) string {
	return fmt.Sprintf("%.2fs", at.Sub(l.start).Seconds())
}

func (l *faultLedger) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
}

func (l *faultLedger) failedOver(f *failover) {
	l.update(func() { l.failovers = append(l.failovers, f) })
}

func (l *faultLedger) marked(f *failover, at time.Time) {
	l.update(func() { f.markedAt = at })
}

func (l *faultLedger) unreachable(server int, p period) {
	l.update(func() { l.outages[server] = append(l.outages[server], p) })
}

func (l *faultLedger) locked(lock heldLock) {
	l.update(func() { l.locks = append(l.locks, lock) })
}

// accepted is called before the mark is accepted.
func (l *faultLedger) accepted(horizon time.Time) {
	l.update(func() { l.marks = append(l.marks, acceptedMark{time.Now(), horizon}) })
}

func (l *faultLedger) newEvent() *eventHistory {
	e := &eventHistory{created: time.Now()}
	l.update(func() {
		e.id = fmt.Sprint("event-", len(l.events))
		l.events = append(l.events, e)
	})
	return e
}

func (l *faultLedger) ran(e *eventHistory, r grantedRun) {
	l.update(func() { e.runs = append(e.runs, r) })
}

func (l *faultLedger) answered(e *eventHistory, a finalAnswer) {
	l.update(func() { e.answers = append(e.answers, a) })
}

func (l *faultLedger) failed(d failedDelivery) {
	l.update(func() { l.failures = append(l.failures, d) })
}

func (l *faultLedger) probed(p keyProbe) {
	l.update(func() { l.probes = append(l.probes, p) })
}

func (l *faultLedger) violate(class violationClass, format string, args ...any) {
	l.update(func() { l.violations[class] = append(l.violations[class], fmt.Sprintf(format, args...)) })
}
