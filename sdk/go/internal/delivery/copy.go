package delivery

import "time"

// turnWaitMax limits how long a copy waits for earlier messages of its order key.
const turnWaitMax = 5 * time.Second

// The reasons that the machine itself gives to a copy.
const (
	handlerFailed = "HANDLER_FAILED"
	crashed       = "CRASHED"
	restored      = "RESTORED"
	notRecorded   = "UNRECORDED"
)

// Purpose is why a copy is made.
type Purpose uint8

// The purposes. Those that begin with For park the message.
const (
	ToDeadLetter     Purpose = iota
	InsteadOfParking         // a dead letter, because no parked copy fits
	ToPutBack
	ForDeliveryLimit // the copy starts a new delivery count
	ForDoubt
	ForRestoreMark
	ForRetry
	ForRoom // too many messages wait for the end of an outage
	ForLastTry
	ForReport     // the worker stops, and the copy carries a failure that the record lacks
	ForCompletion // the delivery ends, and the copy carries a completion that Warifu lacks
)

func (p Purpose) parks() bool { return p >= ForDeliveryLimit }

var parkReasons = map[Purpose]string{
	ForDeliveryLimit: "DELIVERY_LIMIT", ForDoubt: "IN_DOUBT", ForRestoreMark: restored, ForLastTry: crashed,
	ForRetry: handlerFailed, ForRoom: handlerFailed, ForReport: handlerFailed, ForCompletion: notRecorded,
}

// Headers is the set of headers that the loop adds to a copy. It shrinks until the copy fits.
type Headers uint8

// The sets.
const (
	AllHeaders   Headers = iota
	WithoutError         // and without the body of a carried completion
	OnlyReason
	NoHeaders
)

// Copy describes a copy of the message.
type Copy struct {
	Purpose  Purpose
	Headers  Headers
	failures int32
	Reason   string
	Due      UnixMilli // of a parked copy
}

func (m *machine) park(purpose Purpose) {
	c := m.parkedCopy(purpose)
	if purpose == ForDoubt && m.Origin == Parking && m.RetryAt == 0 {
		// The copy has no room for its retry time, so it would be parked and retried in a busy loop.
		m.Copy = c
		m.Copy.Due = unixMilli(m.in.Now)
		m.wait(CopyDelayed, m.policy.ParkDelay)
		return
	}
	m.beginCopy(c)
}

func (m *machine) parkedCopy(purpose Purpose) Copy {
	c := Copy{Purpose: purpose, Reason: parkReasons[purpose]}
	if purpose != ForDoubt && purpose != ForCompletion && m.lastTry {
		c.Reason = crashed // its last try is still to come
	}
	wait := min(max(m.Schedule.Next.Sub(m.in.Now), 0), m.policy.ParkDelay)
	switch {
	case purpose == ForDoubt, purpose == ForRestoreMark:
		wait = m.policy.ParkDelay
	case m.in.Stopping && m.in.Unreported: // the next worker must report the failure before a duplicate takes it for a crash
		wait = 0
	}
	c.Due = unixMilli(m.in.Now.Add(wait))
	return c
}

// copyInTurn keeps the order of a key's copies where it can. A last delivery does not wait, because a crash
// in that time would lose the message.
func (m *machine) copyInTurn(c Copy) {
	if m.AtLimit() {
		m.beginCopy(c)
		return
	}
	m.Copy = c
	m.await(CopyDelayed, Effect{Kind: AwaitTurn, Delay: turnWaitMax})
}

func (m *machine) beginCopy(c Copy) {
	m.Copy = c
	m.publish()
}

func (m *machine) publish() {
	switch {
	case m.Copy.Purpose.parks():
		m.await(Copying, Effect{Kind: Park})
	case m.Copy.Purpose == ToPutBack:
		m.await(Copying, Effect{Kind: PutBack})
	default:
		m.await(Copying, Effect{Kind: DeadLetter})
	}
}

// mayPark reports whether the message may wait in the parking destination.
func (m *machine) mayPark() bool { return m.copyable && !m.unparkable && !m.keepsPlace() }

// keepsPlace reports whether later messages must not overtake this one.
func (m *machine) keepsPlace() bool { return m.ordered || m.policy.Sequential && m.Origin != Parking }
