package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/storage/claim"
)

// never is the time of what has not happened. Ledger times are virtual time since the start.
const never = time.Duration(math.MaxInt64 / 2)

// ledger records what happened in a simulation, for the judge to check. Handlers report their effects
// under the event's business name, so a wrong event ID cannot hide a repeat.
type ledger struct {
	start    time.Time
	trueTime func() time.Time

	mu          sync.Mutex
	histories   []*history
	byName      map[string]*history
	byKey       map[recordKey]*history
	batches     []*batch
	faults      []*faultSpan
	believed    []span // a wrong clock outlasted the jump detection
	wrongClocks []span
	clockSteps  []span // wrong clocks, and hosts that wake from sleep
	storeFull   []span
	marks       []span // the operator's tries to set a restore mark
	pauses      map[*host][]span
	processes   map[string]*process
	policies    map[*service][]*policySpan
	starts      map[*process]time.Duration // of workers
	drains      map[*process]time.Duration
	exits       map[*process]time.Duration
	graceful    map[*process]bool // it ended by itself, and was not killed
	bookkeeping []string          // the IDs of the records that the consumer loop made for itself
	lines       []line
}

type recordKey struct{ consumer, eventID string }

type span struct{ from, to time.Duration }

// severity is what a fault may do to a lease.
type severity int

const (
	harmless   severity = iota
	survivable          // alone, it must cost no lease
	outage
)

type faultSpan struct {
	span
	hosts    []*host
	severity severity
	downtime bool // the servers or their store failed, and not a worker, the network or a clock
}

// policySpan lasts from the operator's request until a later one is confirmed.
type policySpan struct {
	span
	policy
}

// history is what happened to one event.
type history struct {
	*event
	stepHistory
	created            time.Time
	unsettled          int // messages in the broker, and clients that still retry
	runs               []*run
	records            []recordState
	retryAsked         []int64 // fencing tokens that the operator tried to retry
	retried            []int64 // those that the store applied
	doubts             []doubt
	parksWithoutLookup int // in a row
	lookups            []lookup
	leaseEnds          map[int64]time.Time     // by fencing token, on the store's clock
	leaseExpiries      map[int64]time.Duration // the same in ledger time
	deadLetters        []deadLetter
	deliveries         []*delivery
	runFrom            map[string]*delivery // by attempt ID
	handovers          map[string]*handover // likewise
	leftOrder          time.Duration        // when it was first dead-lettered, or parked because it had to be
	findings           []string             // the attempt IDs that the server's problem reports name
	replayed           bool                 // a wrong ID source made it a dead letter
	dropped            bool                 // see ledger.dropped
	logged             bool                 // a worker's log names the event
}

type outcome string

const (
	succeeded   outcome = "succeeds"
	failed      outcome = "fails"
	interrupted outcome = "is interrupted"
)

// run is one call of the handler, or the calls of one attempt while its batch is split.
type run struct {
	span
	inBatch
	history     *history
	process     *process
	effect      bool
	outcome     outcome
	unprotected bool          // its claim failed open
	observed    bool          // its worker runs every handler, and only reports to Warifu
	attempt     string        // empty behind the proxy
	cancelled   bool          // its context ended before it did
	timedOut    bool          // the handler timeout was the cause
	leaseLost   time.Duration // when its client reported that, or 0
	// fence is 0 for an unprotected run, unless the store had granted it and the response was lost.
	fence                   int64
	reconciled              time.Duration // when its worker reported an unprotected run
	started, reconciledTime time.Time     // in true time
	visible                 time.Time     // when lookups start to find the effect, in true time
}

// doubt is a claim in doubt that the operator has acted on. Its lease expired under a policy that
// forbids takeovers.
type doubt struct {
	at    time.Duration
	fence int64
	age   time.Duration // of an event with steps, in true time
}

type deadLetter struct {
	at       time.Duration
	age      time.Duration // of the event, in true time
	reason   consumer.Reason
	inReplay bool
}

func newLedger(p *plan, trueTime func() time.Time) *ledger {
	l := &ledger{
		start: time.Now(), trueTime: trueTime, byName: map[string]*history{}, byKey: map[recordKey]*history{},
		policies: map[*service][]*policySpan{}, drains: map[*process]time.Duration{}, exits: map[*process]time.Duration{},
		processes: map[string]*process{}, starts: map[*process]time.Duration{}, graceful: map[*process]bool{},
		pauses: map[*host][]span{},
	}
	for _, e := range p.events {
		l.byName[e.name] = &history{
			event: e, leaseEnds: map[int64]time.Time{}, leaseExpiries: map[int64]time.Duration{}, leftOrder: never,
			runFrom: map[string]*delivery{}, handovers: map[string]*handover{},
		}
		l.histories = append(l.histories, l.byName[e.name])
	}
	return l
}

func (l *ledger) now() time.Duration { return time.Since(l.start) }

func (l *ledger) event(name string) *event { return l.byName[name].event }

func (l *ledger) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// record changes an event's history and adds a line to its timeline.
func (l *ledger) record(e *event, text string, change func(*history)) {
	l.locked(func() {
		change(l.byName[e.name])
		l.addLine(line{event: e, text: text})
	})
}

// withKey ignores a key that no sender used.
func (l *ledger) withKey(key recordKey, f func(*history)) {
	l.locked(func() {
		if h := l.byKey[key]; h != nil {
			f(h)
		}
	})
}

// sent returns the event time.
func (l *ledger) sent(e *event, eventID string) (created time.Time) {
	l.record(e, "sent", func(h *history) {
		l.byKey[recordKey{e.service.name, eventID}] = h
		h.created = cmp.Or(h.created, l.trueTime())
		h.unsettled++
		created = h.created
	})
	return created
}

// settled records that one message or client is done with the event.
func (l *ledger) settled(e *event) { l.record(e, "settled", func(h *history) { h.unsettled-- }) }

func (l *ledger) copied(e *event, to queue, reason consumer.Reason) {
	l.record(e, fmt.Sprintf("copied to %s: %s", to, reason), func(h *history) {
		h.replayed = h.replayed || to == replayable
		if h.unsettled++; reason != consumer.ReasonHandlerFailed {
			h.leftOrder = min(h.leftOrder, l.now())
		}
	})
}

func (l *ledger) parkedInDoubt(e *event, afterLookup bool) {
	l.locked(func() {
		h := l.byName[e.name]
		if h.parksWithoutLookup++; afterLookup {
			h.parksWithoutLookup = 0
		}
	})
}

func (l *ledger) deadLettered(e *event, inReplay bool, reason consumer.Reason, cause string) {
	l.record(e, fmt.Sprintf("dead-lettered: %s %s", reason, cause), func(h *history) {
		h.deadLetters = append(h.deadLetters, deadLetter{l.now(), l.trueTime().Sub(h.created), reason, inReplay})
		h.leftOrder = min(h.leftOrder, l.now())
	})
}

// begin records the start of a handler run, and returns it with the number of earlier runs.
func (l *ledger) begin(e *event, p *process, fence int64, attempt string) (r *run, earlier int) {
	l.record(e, fmt.Sprintf("%s starts the handler with token %d and %+v", p.id, fence, p.deployment), func(h *history) {
		r = &run{span: span{l.now(), never}, history: h, process: p, fence: fence, observed: p.observes, attempt: attempt}
		r.unprotected = fence == 0 && !r.observed
		r.started, r.reconciled = l.trueTime(), never
		earlier, h.runs = len(h.runs), append(h.runs, r)
	})
	return r, earlier
}

func (l *ledger) effect(r *run) {
	l.record(r.history.event, "EFFECT on "+r.process.id, func(*history) { r.effect, r.visible = true, l.trueTime().Add(lookupLag) })
}

func (l *ledger) end(r *run, o outcome) {
	l.record(r.history.event, fmt.Sprintf("the handler on %s %s", r.process.id, o), func(*history) { r.to, r.outcome = l.now(), o })
}

func (l *ledger) cancelled(r *run, cause error) {
	l.record(r.history.event, fmt.Sprintf("the handler on %s is cancelled: %v", r.process.id, cause), func(*history) {
		r.cancelled, r.timedOut = true, errors.Is(cause, consumer.ErrHandlerTimeout)
		if errors.Is(cause, warifu.ErrLeaseLost) {
			r.leaseLost = l.now()
		}
	})
}

func (l *ledger) hasEffect(key recordKey) (has bool) {
	l.withKey(key, func(h *history) { has = len(h.effects()) > 0 })
	return has
}

func (h *history) effects() []*run {
	return slices.DeleteFunc(slices.Clone(h.runs), func(r *run) bool { return !r.effect })
}

// reconciled finds the run of a journal entry. The proxy passes no attempt ID on, so its runs match by time.
func (l *ledger) reconciled(p *process, result *warifu.Reconciled) {
	l.withKey(recordKey{p.service.name, result.EventID}, func(h *history) {
		l.addLine(line{event: h.event, text: fmt.Sprintf("%s reconciles a run: %s", p.id, result.Settlement)})
		for _, r := range h.runs {
			matches := r.attempt == result.AttemptID || r.attempt == "" && r.from >= result.At.Sub(l.start)
			if r.process.host != p.host || !r.unprotected || !matches {
				continue
			}
			r.reconciled, r.reconciledTime = min(r.reconciled, l.now()), l.trueTime()
			if i := slices.IndexFunc(h.records, func(s recordState) bool { return s.attempt == result.AttemptID && s.state == claim.InProgress }); i >= 0 {
				r.fence = h.records[i].fence
			}
			return
		}
	})
}

// needsPerson reports whether waiting cannot end a doubt. It is true for a key that no sender used.
func (l *ledger) needsPerson(key recordKey, d doubt) bool {
	n := justified
	l.withKey(key, func(h *history) {
		if _, n = l.explainDoubt(h, d); h.recoverable() {
			n = notYet
		}
	})
	return n != notYet
}

func (l *ledger) resolving(key recordKey, d doubt, retry bool) {
	l.withKey(key, func(h *history) {
		if !h.recoverable() { // otherwise the operator only races with a lookup
			h.doubts = append(h.doubts, d)
		}
		if retry {
			h.retryAsked = append(h.retryAsked, d.fence)
		}
		l.addLine(line{event: h.event, text: fmt.Sprintf("the operator resolves token %d; retry: %t", d.fence, retry)})
	})
}

func (l *ledger) finding(key recordKey, kind string, attempts ...string) {
	l.withKey(key, func(h *history) {
		if !slices.Contains(h.findings, attempts[0]) {
			l.addLine(line{event: h.event, text: "the operator sees finding " + kind})
		}
		h.findings = append(h.findings, attempts...)
	})
}

// policySent records that a policy may apply from now on. confirm ends the earlier ones.
func (l *ledger) policySent(s *service, p policy) (confirm func()) {
	var earlier []*policySpan
	l.locked(func() {
		earlier = l.policies[s]
		l.policies[s] = append(earlier, &policySpan{span{l.now(), never}, p})
	})
	return func() {
		l.locked(func() {
			l.addLine(line{text: fmt.Sprintf("the policy of %s is %+v", s.name, p)})
			for _, old := range earlier {
				old.to = min(old.to, l.now())
			}
		})
	}
}

func (l *ledger) beginFault(name string, hosts []*host, s severity) (end func()) {
	return l.addFault(name, &faultSpan{hosts: hosts, severity: s})
}

// beginFailure is beginFault for hosts that stop working. If they are servers, that is Warifu's downtime.
func (l *ledger) beginFailure(name string, hosts []*host, s severity) (end func()) {
	return l.addFault(name, &faultSpan{hosts: hosts, severity: s, downtime: hosts[0].service == nil})
}

func (l *ledger) addFault(name string, f *faultSpan) (end func()) {
	f.span = span{l.now(), never}
	for _, h := range f.hosts {
		name += " " + h.name
	}
	l.locked(func() {
		l.faults = append(l.faults, f)
		l.addLine(line{text: "FAULT " + name})
	})
	return func() {
		l.locked(func() {
			if f.to = l.now(); f.to > f.from {
				l.addLine(line{text: "END OF " + name})
			}
		})
	}
}

func (l *ledger) wrongClockBelieved(since time.Duration) {
	l.locked(func() { l.believed = append(l.believed, span{since, l.now()}) })
}

func (l *ledger) clockStepped(since time.Duration) {
	l.locked(func() { l.clockSteps = append(l.clockSteps, span{since, l.now()}) })
}

func (l *ledger) storeFilled(d time.Duration) {
	l.locked(func() { l.storeFull = append(l.storeFull, span{l.now(), l.now() + d}) })
}

func (l *ledger) paused(h *host, d time.Duration) {
	l.locked(func() { l.pauses[h] = append(l.pauses[h], span{l.now(), l.now() + d}) })
}

func (l *ledger) workerStarted(p *process) {
	l.locked(func() {
		l.processes[p.id] = p
		l.starts[p] = l.now()
	})
}

func (l *ledger) drain(p *process) { l.locked(func() { l.drains[p] = cmp.Or(l.drains[p], l.now()) }) }

// returned records that the process has shut down, unless it was killed first.
func (l *ledger) returned(p *process) {
	select {
	case <-p.crashed:
	default:
		l.locked(func() { l.graceful[p] = !p.exited() })
	}
}

func (l *ledger) processExited(p *process) {
	l.noteHost(p.host, "%s exits", p.id)
	l.locked(func() { l.exits[p] = l.now() })
}
