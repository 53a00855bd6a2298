package delivery

import "time"

// A crash interrupts every running handler, so it does not show which event caused it. The worker
// therefore runs each interrupted event alone, and moves one only if it keeps crashing alone.
//
// A message that keeps killing its worker takes these steps, one in each delivery:
//
//   - First crash: it keeps its grant, and runs once the other handlers have finished.
//   - Second crash: it is claimed again in isolation, and runs under the crash marker.
//   - Third crash: the marker has expired. The message is parked without a run, for the retry period.
//   - A crash in the last try, after that period: it is dead-lettered without a run.

// CrashLevel is how far crashes have been traced to an event.
type CrashLevel uint8

// The levels.
const (
	NoCrash      CrashLevel = iota
	FirstCrash              // the lease of attempt 1 has expired
	SecondCrash             // a later lease has expired, or an inbox has an unfinished attempt
	ThirdCrash              // an isolated run has left an expired crash marker, or an inbox has three
	LastTryCrash            // the same, in the last try
)

const (
	parkAtCrashes = 3
	// SettleTime lets the broker store earlier acknowledgements before a run that is likely to crash.
	SettleTime = time.Second
)

// admit is the table from the evidence of crashes to an action. The first row that matches applies. A row may ask for
// more evidence, and the table is then read again. A record counts as found once it is written, and a marker if
// it has expired. A new crash raises the level, so the table ends at one of its upper rows.
func (m *machine) admit() {
	level, alone, e := m.crashes.level, m.crashes.alone, &m.evidence
	leased, replay := e.grant == Granted, m.Origin == DeadLetters
	hasPeriod := m.policy.RetryPeriod > 0
	// Earlier deliveries can have left records only after more than three attempts.
	mayHaveRecords := leased && e.attempt > parkAtCrashes && !m.crashes.explained && !m.lastTry()
	// If no last try had begun, an expired marker is left from a duplicate or a lost release.
	crashedAlone := e.marker == found && e.records[TriedRecord] != absent

	switch {
	case m.Ran:
		m.run()
	case e.schedule == scheduleUnread:
		m.gatherSchedule(ReadSchedule, e.attempt-1)
	case e.schedule == scheduleEarly:
		m.gatherSchedule(SaveSchedule, e.attempt)
	case e.schedule == scheduleResaved:
		m.decline(Decline, Wait)
	case e.incomplete, e.grant == Unprotected && (level == SecondCrash || m.lastTry()):
		m.await(Claiming, Effect{Kind: Postpone}) // without a marker, a crash would go unnoticed

	case level == LastTryCrash, level == ThirdCrash && replay: // a replay's parked copy would crash the workers
		m.decline(Reject, DeadLetter)
	case level == ThirdCrash:
		m.decline(Decline, Park)
	case level == SecondCrash && !alone && leased && !m.lastTry() && e.records[AloneRecord] == unknown:
		m.gather(WriteRecord, AloneRecord) // the release hides the expired lease from the next worker
	case level == SecondCrash && !alone: // claim in isolation, so that no other handler's crash expires the lease
		m.decline(Decline, ClaimAlone)
	case level == FirstCrash && !e.isolated:
		m.gather(Isolate, 0)

	// The records of other deliveries.
	case mayHaveRecords && level == NoCrash && e.records[AloneRecord] == unknown:
		m.gather(ReadRecord, AloneRecord)
	case mayHaveRecords && level > NoCrash && hasPeriod && !replay && e.records[ParkedRecord] == unknown:
		m.gather(ReadRecord, ParkedRecord)
	case e.records[ParkedRecord] == outdated && e.records[WaitingRecord] == unknown:
		m.gather(ReadRecord, WaitingRecord)
	case e.records[ParkedRecord] == found, e.records[WaitingRecord] == found, e.records[DeadRecord] == found:
		m.countCrash()

	// An isolated run holds the crash marker. The event's own lease also expires after a handler's error.
	case level == SecondCrash && leased && e.marker == unknown:
		m.gather(ClaimMarker, 0)
	case e.marker != unknown && m.lastTry() && hasPeriod && !replay && e.records[TriedRecord] == unknown:
		m.gather(WriteRecord, TriedRecord)
	case crashedAlone && (replay || m.crashes.waited):
		m.countCrash()
	case crashedAlone && m.CrashCopy:
		m.gather(WriteRecord, DeadRecord)
	case crashedAlone:
		m.gather(WriteRecord, ParkedRecord)
	case e.marker != unknown && m.CrashCopy && !replay && e.records[DeadRecord] == unknown:
		m.gather(ReadRecord, DeadRecord)

	case level > NoCrash && leased && m.in.Cancelled: // the lease has ended meanwhile
		m.decline(Decline, ClaimAlone)
	default:
		m.run()
	}
}

func (m *machine) run() {
	m.crashes.survived = m.evidence.attempt
	m.await(Running, Effect{Kind: Run, Lapsed: m.crashes.lapsed && !m.Ran && m.evidence.grant == Granted})
}

func (m *machine) decline(effect, next EffectKind) {
	if next == Park || next == DeadLetter {
		m.signal(DelayIsolation)
	}
	m.evidence.next = next
	m.await(Declining, Effect{Kind: effect})
}

func (m *machine) gather(kind EffectKind, r CrashRecord) {
	m.evidence.call, m.evidence.record = kind, r
	m.await(Admitting, Effect{Kind: kind, Record: r})
}

func (m *machine) gatherSchedule(kind EffectKind, attempt uint32) {
	m.evidence.call, m.evidence.record = kind, 0
	m.await(Admitting, Effect{Kind: kind, Number: int(attempt)})
}

func (m *machine) countCrash() {
	m.crashes.level = ThirdCrash
	if m.lastTry() {
		m.crashes.level = LastTryCrash
	}
	m.remember()
	m.admit()
}

func (m *machine) afterDecline() {
	switch {
	case m.evidence.next == Wait:
		m.waitInPlace()
	case m.evidence.next == DeadLetter:
		m.deadLetter(crashed)
	case m.evidence.next == Park:
		// Healthy events look like the cause while something else keeps killing the worker, so the last
		// try comes only after the retry period.
		m.Schedule = Schedule{}
		if period := m.policy.RetryPeriod; period > 0 {
			m.Schedule = Schedule{Next: m.in.Now.Add(period), Attempt: m.evidence.attempt}
		}
		m.park(ForLastTry)
	case m.lastTry():
		// A crash before the original's acknowledgement is stored would park the message twice. A run that
		// has lost its lease also gets the time to claim its marker again.
		m.signal(LogRunsAlone)
		m.wait(Backoff, SettleTime)
	default:
		m.signal(LogRunsAlone)
		m.claim()
	}
}

func (m *machine) awaitLastTry() {
	wait := m.policy.RetryPeriod
	if m.in.Kind == Found {
		wait -= max(m.in.Now.Sub(m.in.At), 0)
	}
	if wait > 0 {
		m.signal(LogAwaitsLastTry | Yield)
	}
	m.wait(AwaitingLastTry, wait)
}

func (m *machine) beginLastTry() {
	m.crashes.waited = true
	m.crashes.level = SecondCrash
	m.claim()
}
