package delivery

// CrashRecord is a bookkeeping event that tells other deliveries how far an event has come. Only the
// first claim after a crash sees the expired lease, so each duplicate would kill one more worker.
type CrashRecord uint8

// The records.
const (
	AloneRecord   CrashRecord = iota + 1 // later deliveries must run alone
	ParkedRecord                         // an isolated run has crashed
	WaitingRecord                        // the message has begun to wait in place for its last try
	TriedRecord                          // this copy's last try has begun
	DeadRecord                           // the last try has crashed
)

// CrashMemory is what a worker remembers about an event between deliveries.
type CrashMemory struct {
	Level     CrashLevel
	CrashedAt UnixMilli // when an expired marker first showed a third crash
}

// crashes is what a delivery knows about the crashes of its event.
type crashes struct {
	level    CrashLevel
	assessed bool // a grant has shown how the earlier attempts ended
	lapsed   bool // one of them may have had an effect
	// explained means that no grant came after the one in the schedule. An expired lease is then left from
	// a handler's error, and an expired marker from a lost release.
	explained bool
	alone     bool   // the current or next attempt is isolated
	waited    bool   // the message has waited in place for its last try
	survived  uint32 // the latest grant under which this delivery ran the handler or held the marker
}

type finding uint8

const (
	unknown finding = iota
	absent
	found
	outdated // a ParkedRecord that is older than the retry period
)

// evidence is what one attempt has gathered.
type evidence struct {
	grant      InputKind
	attempt    uint32
	isolated   bool
	incomplete bool // the marker or the TriedRecord could not be stored
	schedule   scheduleCheck
	marker     finding
	records    [DeadRecord + 1]finding
	call       EffectKind  // the latest that gathers evidence
	record     CrashRecord // its record
	next       EffectKind  // what follows the release of a declined grant
}

// lastTry reports whether the message has had its wait, so that a further crash dead-letters it.
func (m *machine) lastTry() bool { return m.CrashCopy || m.crashes.waited }

func (m *machine) assessGrant() {
	c := &m.crashes
	m.evidence = evidence{grant: m.in.Kind, attempt: m.in.Attempt}
	if m.Ran {
		return
	}
	switch {
	case m.in.Kind == Counted:
		c.level = m.levelOfCount()
	case m.in.Kind == Granted && !c.assessed:
		c.assessed = true
		c.lapsed = m.in.Lapsed || m.in.Attempt > 2 // a grant describes only the attempt before it
		c.explained = m.Schedule.Attempt > 0 && m.in.Attempt == m.Schedule.Attempt+1
		c.level = m.levelOfGrant()
		if m.mayHaveSavedSchedule() {
			m.evidence.schedule = scheduleUnread
			return
		}
	}
	m.addMemory()
}

// addMemory joins what the grant has shown with what the worker remembers.
func (m *machine) addMemory() {
	c := &m.crashes
	c.level = max(c.level, m.levelOfMemory())
	if c.level > SecondCrash || c.level == SecondCrash && m.evidence.grant == Granted {
		m.remember()
	}
}

func (m *machine) levelOfGrant() CrashLevel {
	switch {
	case m.CrashCopy:
		return SecondCrash
	case !m.in.Lapsed, m.crashes.explained:
		return NoCrash
	case m.in.Attempt > 2:
		return SecondCrash
	}
	return FirstCrash
}

// levelOfCount trusts a high count only in isolation, because it includes duplicates that are still running.
func (m *machine) levelOfCount() CrashLevel {
	switch n := m.in.Unfinished; {
	case n == 0:
		return NoCrash
	case m.crashes.alone && m.lastTry() && n > parkAtCrashes:
		return LastTryCrash
	case m.crashes.alone && !m.lastTry() && n >= parkAtCrashes:
		return ThirdCrash
	}
	return SecondCrash
}

func (m *machine) levelOfMemory() CrashLevel {
	switch known := m.in.Memory; {
	case !m.lastTry() && m.policy.RetryPeriod > 0:
		// Another worker may have cleared the event since, or a person may have published it again.
		return min(known.Level, SecondCrash)
	case !m.lastTry(), known.Level == LastTryCrash:
		return known.Level
	case m.policy.RetryPeriod == 0 && m.RetryAt > 0 && m.RetryAt < known.CrashedAt:
		return LastTryCrash // the crash came after the last try was due
	}
	return NoCrash
}

func (m *machine) remember() {
	memory := m.in.Memory
	memory.Level = max(memory.Level, m.crashes.level)
	if memory.Level == ThirdCrash && memory.CrashedAt == 0 && m.evidence.grant != Counted {
		memory.CrashedAt = unixMilli(m.in.Now)
	}
	m.out.Memory = memory
	m.signal(Remember)
}

// addEvidence stores what a call has shown. An error of most calls counts as a missing record: at worst,
// a duplicate crashes one more worker.
func (m *machine) addEvidence() {
	c, e, kind := &m.crashes, &m.evidence, m.in.Kind
	switch {
	case e.call == ReadSchedule:
		m.addSavedSchedule()
	case e.call == SaveSchedule:
		e.schedule = scheduleResaved
	case e.call == Isolate:
		e.isolated = true
	case kind == Errored && (e.call == ClaimMarker || e.record == TriedRecord):
		e.incomplete = true
	case e.call == ClaimMarker:
		e.marker = absent
		if kind == Found && !c.explained && c.survived == 0 { // or else it is this delivery's own lost release
			e.marker = found
		}
		c.survived = e.attempt
	case e.record == TriedRecord && kind == Absent:
		e.records[TriedRecord] = absent
	case e.call == ReadRecord && kind != Found:
		e.records[e.record] = absent
	case e.call == ReadRecord && e.record == ParkedRecord && m.in.Now.Sub(m.in.At) >= m.policy.RetryPeriod:
		e.records[ParkedRecord] = outdated
	default:
		e.records[e.record] = found
	}
	if e.records[AloneRecord] == found {
		c.level = max(c.level, SecondCrash)
	}
}
