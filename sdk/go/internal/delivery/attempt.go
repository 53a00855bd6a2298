package delivery

// refusals has the dead letter's reason for each input that no retry can change.
var refusals = map[InputKind]string{NoID: "NO_ID", Invalid: "INVALID", Mismatch: "MISMATCH", TooOld: "TOO_OLD"}

func (m *machine) afterAttempt() {
	m.noteRun()
	kind := m.in.Kind
	if kind != Undecided {
		m.resumeFetching()
	}
	unanswered := kind == InProgress || kind == Undecided
	switch {
	case kind == Accepted:
		m.finish(Acknowledge)
	case kind == Interrupted:
		m.giveUp()
	case kind == Outdated:
		m.claim()
	case kind == Deferred:
		m.afterDeferral()
	case kind == Failed, kind == Unavailable, kind == Permanent:
		m.fail()
	case unanswered && m.early() && m.Schedule.OnRecord && !m.in.Ran:
		m.resumeFetching()
		m.awaitSchedule()
	case kind == InProgress, kind == Undecided && m.mustFailClosed():
		m.poll()
	case kind == InDoubt:
		m.Schedule = Schedule{} // an operator's retry starts a new period
		m.park(ForDoubt)
	case kind == Restored && m.mayPark():
		m.park(ForRestoreMark)
	case kind == Restored:
		m.awaitRestoreMark()
	case kind == Misconfigured:
		m.wait(StoppingWorker, stopGrace)
	case refusals[kind] != "":
		m.deadLetter(refusals[kind])
	default:
		m.pause(Backoff)
	}
}

func (m *machine) noteRun() {
	if m.in.Ran {
		m.Ran = true
		m.completion = none
		m.crashes, m.lastTry = 0, false
	}
	switch {
	case m.in.Applied:
		m.completion = unrecorded
	case m.in.OutcomeUnknown && m.in.Cancelled && m.completion == none:
		m.completion = interrupted
	}
}
