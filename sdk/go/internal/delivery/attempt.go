package delivery

// refusals has the dead letter's reason for each input that no retry can change.
var refusals = map[InputKind]string{NoID: "NO_ID", Invalid: "INVALID", Mismatch: "MISMATCH", TooOld: "TOO_OLD", Permanent: handlerFailed}

func (m *machine) duringAttempt() {
	switch m.in.Kind {
	case Granted, Unprotected, Counted:
		m.assessGrant()
		m.admit()
	case Isolated, Found, Absent, Refused, Errored:
		m.addEvidence()
		m.admit()
	case Renamed:
		m.claim()
	default:
		m.afterAttempt()
	}
}

func (m *machine) afterAttempt() {
	m.noteRun()
	declined := m.Phase == Declining
	m.crashes.alone = declined && m.evidence.next != Wait || m.evidence.incomplete
	if m.in.Kind != Undecided || declined {
		m.resumeFetching()
	}
	switch kind := m.in.Kind; {
	case kind == Interrupted:
		m.giveUp()
	case declined:
		m.afterDecline()
	case kind == Accepted:
		m.finish(Acknowledge)
	case kind == Failed, kind == Unavailable:
		m.fail()
	case kind == InProgress:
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
	}
	if m.in.Ran && m.crashes.level > NoCrash {
		m.signal(Forget)
	}
	switch {
	case m.in.Applied:
		m.completion = unrecorded
	case m.in.OutcomeUnknown && m.in.Cancelled && m.completion == none:
		m.completion = interrupted
	}
}
