package delivery

import (
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// inPlaceMax is the longest wait for which the worker keeps a message that it could park.
const inPlaceMax = 16 * time.Second

// failure is the handler's latest.
type failure struct {
	late            time.Duration // how long after its scheduled time the run began
	costly, atFault bool
	gated           bool // the record awaits its report
	kind            failureKind
}

// failureKind decides what follows a failure.
type failureKind uint8

const (
	counted failureKind = iota + 1
	excused             // an outage explains it
	stopped             // the shutdown has cancelled the handler
	final               // the event gets no further run
)

// fail handles a handler's error. An Unavailable error never counts, so it never dead-letters a message.
func (m *machine) fail() {
	m.Failures++
	m.backoff.waits = 0
	m.joinSchedule()
	m.failure = failure{late: m.in.At.Sub(m.Schedule.Next), costly: m.in.Costly, atFault: m.in.AtFault, gated: m.in.Gated}
	switch {
	case m.in.Cancelled:
		m.save(stopped)
	case m.in.Kind == Permanent:
		m.save(final)
	case m.in.Kind == Unavailable:
		m.excuseFailure()
	case m.in.Counts && m.policy.MaxAttempts == 1 && m.policy.DetectOutages:
		// The first failure of an outage would dead-letter its message, so give other events time to fail too.
		m.wait(CheckingOutage, min(m.policy.RetryDelay/2, PauseDelayMax))
	default:
		m.countFailure(m.in.Counts)
	}
}

// joinSchedule continues from the record's schedule, which has the failures of all duplicates. The delivery's own
// is better only if it has failures that no record has seen, as after unprotected runs. A replay counts alone.
func (m *machine) joinSchedule() {
	shared := m.in.Gated && m.Origin != DeadLetters
	if recorded := m.recordedSchedule(); shared && (m.Schedule.OnRecord || recorded.Failures > m.Schedule.Failures) {
		m.Schedule = recorded
	}
	if m.in.Gated {
		m.Attempt = m.in.Attempt
	}
}

func (m *machine) countFailure(counts bool) {
	if !counts && !(m.failure.costly && m.policy.limitsCostlyRuns()) {
		m.excuseFailure()
		return
	}
	m.Schedule = m.Schedule.failed(m.policy, m.failure, m.in.Now, m.in.Random)
	if m.Schedule.exhausted(m.policy, m.in.Now) {
		m.save(final)
		return
	}
	m.signal(LogFailure)
	m.save(counted)
}

func (m *machine) excuseFailure() {
	binding := m.failure.atFault || m.Schedule.Costly > 0 && m.policy.limitsCostlyRuns()
	if !binding { // the earlier failures were probably the start of this outage
		m.Schedule = Schedule{}
	}
	m.signal(LogExcusedFailure | Yield)
	m.save(excused)
}

// save reports the failure to the record, to which it would otherwise look like a crash.
func (m *machine) save(kind failureKind) {
	m.failure.kind = kind
	m.Schedule.Attempt, m.Schedule.AtFault = m.Attempt, m.failure.atFault
	m.Schedule.OnRecord = m.failure.gated && m.Origin != DeadLetters
	if !m.failure.gated {
		m.afterFailure()
		return
	}
	m.await(Saving, Effect{Kind: Save, GiveUp: kind == final && m.Schedule.OnRecord})
}

// afterFailure does not wait for a save to be confirmed: the runner resends it before the next claim, and a parked
// copy carries it. After a failure that an outage explains, only a crowded worker parks the message, even while it stops.
func (m *machine) afterFailure() {
	switch kind := m.failure.kind; {
	case kind == final:
		m.shareLastSchedule()
		m.deadLetter(handlerFailed)
	case kind == excused && m.in.Crowded && m.Origin == Source && !m.keepsPlace():
		m.park(ForRoom)
	case kind == excused:
		m.retryExcused()
	case kind == stopped, m.in.Cancelled:
		m.giveUp()
	case m.policy.RetryPeriod > 0:
		m.awaitSchedule()
	default:
		m.retryIn(m.Schedule.Next.Sub(m.in.Now))
	}
}

// shareLastSchedule stands in for a record, as in observe mode. The next duplicate gets one run, and no period of its own.
func (m *machine) shareLastSchedule() {
	if m.policy.RetryPeriod > 0 && m.Schedule.Failures > 0 && !m.Schedule.OnRecord && m.Origin != DeadLetters {
		m.Schedule.Next = m.in.Now
		m.signal(KeepSchedule)
	}
}

func (m *machine) retryExcused() {
	first := m.policy.RetryDelay
	m.retryIn(backoff.EqualJitter(first, max(first, RetryDelayMax), m.Failures-1, m.in.Random))
}

// retryIn waits in place. During an outage, the detector's probe interval replaces the delay.
func (m *machine) retryIn(delay time.Duration) {
	m.signal(Yield)
	switch {
	case m.in.Stopping:
		m.giveUp() // the message is released to the broker, for the next worker
	case m.in.Outage:
		m.await(Backoff, Effect{Kind: AwaitProbe})
	default:
		m.waitForRun(delay)
	}
}

// claimUnlessOutage keeps an event's few costly runs for the end of an outage, as long as other events test it.
func (m *machine) claimUnlessOutage() {
	limited := m.Schedule.Costly > 0 && m.policy.limitsCostlyRuns()
	hasNews := m.in.Kind == Resolved || m.in.Unreported || m.completion != none
	if !limited || !m.in.StillFailing || hasNews {
		m.claim()
		return
	}
	recheck := PauseDelayMax
	if m.mayPark() {
		recheck = m.policy.ParkDelay
	}
	m.Schedule.Next = m.in.Now.Add(max(m.Schedule.Next.Sub(m.in.Now), recheck))
	m.resumeFetching()
	m.awaitSchedule()
}

// awaitSchedule waits for the next run. For a long wait, it parks the message if the order allows that.
func (m *machine) awaitSchedule() {
	long := m.policy.RetryPeriod > 0 && m.Schedule.Next.Sub(m.in.Now) > inPlaceMax
	beforeLastTry := m.lastTry && m.copyable && !m.unparkable
	if long && (m.mayPark() || beforeLastTry) {
		m.park(ForRetry)
		return
	}
	m.waitInPlace()
}

// waitInPlace asks the record as often as a parked copy does.
func (m *machine) waitInPlace() {
	m.signal(Yield)
	wait := m.Schedule.Next.Sub(m.in.Now)
	if m.Schedule.OnRecord {
		wait = min(wait, m.policy.ParkDelay)
	}
	m.waitForRun(wait)
}

func (m *machine) waitForRun(d time.Duration) {
	m.await(Backoff, Effect{Kind: Wait, Delay: d, Watched: m.keepsPlace()})
}
