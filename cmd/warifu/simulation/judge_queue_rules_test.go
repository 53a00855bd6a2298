package simulation

import (
	"strconv"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/storage/claim"
)

// Each case writes the history of one queue event, and names the only rule that it must violate. Every run takes
// a second, on a worker of its own. The lease is 30 s, the retry period an hour, and the policy allows takeovers.
func TestJudgeHoldsQueueWorkersToTheirPromises(t *testing.T) {
	const s, m, hour = time.Second, time.Minute, time.Hour
	for name, c := range map[string]struct {
		want  rule // empty: allowed
		write func(*story)
	}{
		"three crashes and a last try":     {"", func(y *story) { y.kills(3, m).wait(hour).kills(1, m).dies(consumer.ReasonCrashed) }},
		"early last try":                   {isolation, func(y *story) { y.kills(4, m).dies(consumer.ReasonCrashed) }},
		"a replay's last try":              {"", func(y *story) { y.kills(4, m).replayed().dies(consumer.ReasonCrashed) }},
		"a replay's second last try":       {isolation, func(y *story) { y.kills(5, m).replayed().dies(consumer.ReasonCrashed) }},
		"a second last try":                {isolation, func(y *story) { y.kills(3, m).wait(hour).kills(2, m).dies(consumer.ReasonCrashed) }},
		"a try for a message sent again":   {"", func(y *story) { y.kills(3, m).wait(hour).kills(1, m).sentAgain().succeeds() }},
		"dead letter after three crashes":  {unattended, func(y *story) { y.kills(3, m).dies(consumer.ReasonCrashed) }},
		"a failure resets the crashes":     {"", func(y *story) { y.kills(2, m).fails(1, m).kills(2, m).succeeds() }},
		"dead letter in spite of a report": {unattended, func(y *story) { y.kills(2, m).fails(1, m).kills(2, m).dies(consumer.ReasonCrashed) }},
		"the record counts an old crash":   {reported, func(y *story) { y.kills(1, m).fails(1, m).runs(succeeded, true).latest().crashes = 1 }},
		"a failure under a hidden grant":   {"", func(y *story) { y.failsOpen().wait(m).succeeds() }},
		"a timeout under a hidden grant":   {"", func(y *story) { y.failsOpen().timesOut().wait(m).succeeds() }},
		"an unreported failure":            {reported, func(y *story) { y.runs(failed, false).wait(m).succeeds() }},

		"five unknown outcomes":      {"", func(y *story) { y.fails(5, 15*m).givesUp().dies(consumer.ReasonHandlerFailed) }},
		"five too soon":              {unattended, func(y *story) { y.fails(5, m).givesUp().dies(consumer.ReasonHandlerFailed) }},
		"five, across a clock step":  {"", func(y *story) { y.fails(4, m).stepsClock().fails(1, m).givesUp().dies(consumer.ReasonHandlerFailed) }},
		"six unknown outcomes":       {scheduled, func(y *story) { y.fails(6, 15*m).givesUp().dies(consumer.ReasonHandlerFailed) }},
		"run before it is due":       {scheduled, func(y *story) { y.fails(1, m).wait(-s).succeeds() }},
		"run after it was given up":  {scheduled, func(y *story) { y.fails(5, 15*m).givesUp().succeeds() }},
		"sent after it was given up": {"", func(y *story) { y.fails(5, 15*m).givesUp().sentAgain().succeeds() }},

		"stop without parking":               {reported, func(y *story) { y.stops(nil) }},
		"stop after the record expired":      {"", func(y *story) { y.stepsClock().stops(nil).expires() }},
		"stop after a harmless step":         {reported, func(y *story) { y.stepsClock().stops(nil) }},
		"stop after an abandoned run":        {"", func(y *story) { y.stops(nil).hung(handlerTimeout) }},
		"stop after a long run":              {reported, func(y *story) { y.stops(nil).hung(0) }},
		"stop after failing open":            {"", func(y *story) { y.stops(nil).failsAndThenSucceedsUnprotected() }},
		"stop with a lossy broker":           {"", func(y *story) { y.stops(&handover{tried: 28 * s, parked: never}).repeats() }},
		"stop after one try to park":         {reported, func(y *story) { y.stops(&handover{tried: 2 * s, parked: never}) }},
		"stop with a large message":          {"", func(y *story) { y.stops(&handover{parked: never, tooLarge: true}).repeats() }},
		"nobody read the completion":         {noRepeat, func(y *story) { y.stops(&handover{parked: 28 * s}).repeats() }},
		"a cut-off worker read it":           {"", func(y *story) { y.stops(&handover{parked: 28 * s}).readBy(y.worker(), 55*s).repeats() }},
		"a connected worker read it":         {noRepeat, func(y *story) { y.stops(&handover{parked: 28 * s}).readBy(y.worker(), 0).repeats() }},
		"the repeating worker read it":       {noRepeat, func(y *story) { y.stops(&handover{parked: 28 * s}).readBy(y.next, 55*s).repeats() }},
		"killed on both last deliveries":     {"", func(y *story) { y.dropped(s, s) }},
		"time to park a last delivery":       {noLoss, func(y *story) { y.dropped(s, 20*s) }},
		"time to park the one before":        {noLoss, func(y *story) { y.dropped(20*s, s) }},
		"repeat a window after a late grant": {"", func(y *story) { y.kills(1, m).succeeds().expiresAfter(24*hour, 24*hour) }},
		"repeat within that window":          {noRepeat, func(y *story) { y.kills(1, m).succeeds().expiresAfter(40*hour, 8*hour) }},
		"a dropped duplicate":                {noLoss, func(y *story) { y.succeeds().h.dropped = true }},
		"a record of the loop's own":         {noClutter, func(y *story) { y.succeeds().stored(&claim.Record{Key: claim.Key{EventID: "warifu/retry/1"}}) }},
	} {
		t.Run(name, func(t *testing.T) {
			y := newStory()
			c.write(y)
			wantViolation(t, y.ledger, c.want)
		})
	}
}

// story writes a ledger of one queue event, step by step.
type story struct {
	*ledger
	h     *history
	clock time.Duration
	next  *process // runs the event next
	count int      // of the next run's delivery
}

func newStory() *story {
	svc := &service{entry: viaQueue, window: 24 * time.Hour, retryPeriod: time.Hour}
	l := newLedger(&plan{events: []*event{{service: svc, sentAt: []time.Duration{0}}}}, time.Now)
	l.policies[svc] = []*policySpan{{span: span{0, never}}}
	y := &story{ledger: l, h: l.histories[0], count: 2}
	y.next = y.worker()
	return y
}

func (y *story) worker() *process { return &process{host: &host{service: y.h.service}} }

func (y *story) latest() *recordState { return &y.h.records[len(y.h.records)-1] }

func (y *story) latestRun() *run { return y.h.runs[len(y.h.runs)-1] }

func (y *story) storeTime() claim.Time { return claim.FromTime(y.start.Add(y.clock)) }

func (y *story) wait(d time.Duration) *story {
	y.clock += d
	return y
}

func (y *story) sentAgain() *story {
	y.count = 1
	return y
}

// replayed makes all runs so far those of a replay of dead letters, which has no retry period.
func (y *story) replayed() *story {
	for _, d := range y.h.runFrom {
		d.queue = replayable
	}
	return y
}

// runs adds a grant and its run, of which the store hears nothing.
func (y *story) runs(o outcome, effect bool) *story {
	h, fence := y.h, int64(len(y.h.runs)+1)
	r := &run{span: span{y.clock, y.clock + time.Second}, history: h, process: y.next, fence: fence, attempt: strconv.FormatInt(fence, 10), outcome: o, effect: effect}
	h.runs, h.runFrom[r.attempt] = append(h.runs, r), &delivery{queue: source, count: y.count}
	h.records = append(h.records, recordState{at: y.clock, fence: fence, state: claim.InProgress, holder: r.process, first: fence == 1, grantedAt: y.storeTime()})
	h.leaseExpiries[fence] = y.clock + 30*time.Second
	y.next, y.count = y.worker(), 2
	return y.wait(time.Second)
}

// changes adds a later state of the latest grant.
func (y *story) changes(change func(*recordState)) *story {
	y.h.records = append(y.h.records, *y.latest())
	y.latest().at = y.clock
	change(y.latest())
	return y
}

func (y *story) succeeds() *story {
	return y.runs(succeeded, true).changes(func(s *recordState) { s.state = claim.Completed })
}

func (y *story) kills(times int, then time.Duration) *story {
	for range times {
		r := y.runs(interrupted, false).latestRun()
		y.exits[r.process] = r.to
		y.wait(then)
	}
	return y
}

// fails adds runs that fail after their effect, and waits until the next one is due.
func (y *story) fails(times int, due time.Duration) *story {
	for range times {
		y.runs(failed, true).changes(func(s *recordState) { s.reported, s.due = true, y.storeTime().Add(due) }).wait(due)
	}
	return y
}

// failsOpen adds a run that fails after its effect, and whose worker never got the response with its grant.
func (y *story) failsOpen() *story {
	r := y.runs(failed, true).latestRun()
	r.unprotected, r.reconciled, y.h.service.openAtStart = true, r.to, true
	y.faults = append(y.faults, &faultSpan{span: span{r.from - time.Minute, r.from}, hosts: []*host{r.process.host}, severity: outage})
	return y
}

func (y *story) timesOut() *story {
	r := y.latestRun()
	r.effect, r.timedOut = false, true
	return y
}

func (y *story) stepsClock() *story {
	y.clockSteps = append(y.clockSteps, span{y.clock, y.clock})
	return y
}

func (y *story) givesUp() *story {
	y.latest().due = claim.Never
	return y
}

func (y *story) dies(reason consumer.Reason) {
	y.h.deadLetters = []deadLetter{{at: y.clock, reason: reason}}
}

// hung makes the latest run take five minutes, in a service with this handler timeout.
func (y *story) hung(timeout time.Duration) {
	y.latestRun().from -= 5 * time.Minute
	y.h.service.handlerTimeout, y.h.logged = timeout, true
}

func (y *story) failsAndThenSucceedsUnprotected() {
	first := y.latestRun()
	second := *first
	first.outcome, first.effect = failed, false
	second.span, second.fence, second.attempt = span{first.to, first.to}, 0, "unprotected"
	second.unprotected, second.reconciled = true, never
	y.h.runs, y.h.service.openAtStart = append(y.h.runs, &second), true
}

// expiresAfter adds a third run, on a new record. It takes the true time between each run and the next.
func (y *story) expiresAfter(first, second time.Duration) {
	y.runs(succeeded, true).latest().first = true
	runs := y.h.runs
	runs[0].started, runs[1].started, runs[2].started = y.start, y.start.Add(first), y.start.Add(first+second)
}

func (y *story) expires() {
	y.h.deadLetters = []deadLetter{{at: y.clock, age: y.h.service.retention(), reason: consumer.ReasonTooOld}}
}

// stops adds a successful run whose worker is cut off from Warifu, and shuts down in 29 s.
func (y *story) stops(o *handover) *story {
	r := y.runs(succeeded, true).latestRun()
	y.drains[r.process], y.exits[r.process], y.graceful[r.process] = r.to, r.to+29*time.Second, true
	y.faults = append(y.faults, &faultSpan{span: span{0, time.Minute}, hosts: []*host{r.process.host}, severity: outage})
	y.h.handovers[r.attempt] = o
	return y.wait(29 * time.Second)
}

// readBy delivers the parked completion to a worker, which is cut off from Warifu until the given time.
func (y *story) readBy(p *process, cutOff time.Duration) *story {
	y.h.deliveries = append(y.h.deliveries, &delivery{at: y.clock, process: p, carries: y.latestRun().attempt})
	y.faults = append(y.faults, &faultSpan{span: span{0, cutOff}, hosts: []*host{p.host}, severity: outage})
	return y
}

func (y *story) repeats() { y.wait(30 * time.Second).succeeds() }

// dropped adds a message's last deliveries, whose workers are killed after the given times.
func (y *story) dropped(lifetimes ...time.Duration) {
	var previous *delivery
	for _, lifetime := range lifetimes {
		previous = &delivery{at: y.clock, process: y.worker(), previous: previous}
		y.h.deliveries, y.exits[previous.process] = append(y.h.deliveries, previous), y.clock+lifetime
		y.wait(time.Minute)
	}
	previous.discarded = true
}
