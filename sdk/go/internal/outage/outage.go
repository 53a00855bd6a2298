// Package outage tells an outage of something that handlers need from a run of bad messages. When
// several events fail in a row, the worker pauses, and failures stop counting. It probes with new messages
// as well as failed ones, and the first success ends the pause. [Step] is pure.
package outage

import (
	"slices"
	"time"
)

const (
	// eventsMin is how many events must fail, with no success between them, to start a pause.
	eventsMin = 3
	// By default, a pause lasts this many retry delays for each failed event. A few bad messages thus
	// cause a short pause, and an outage that fails many events a long one.
	delaysPerEvent = 60
	// slowProbe multiplies the interval if a probe would probably fail, or could repeat an effect.
	slowProbe = 5
)

// Policy is the part of a consumer's configuration that the detector follows.
type Policy struct {
	Detect     bool // false: only Unavailable errors start a pause
	RetryDelay time.Duration
	PauseMax   time.Duration // 0: it grows with the number of failed events
}

// State is shared by a worker's deliveries. Its zero value is a healthy worker.
type State struct {
	Interval time.Duration // between probes; 0 unless the worker is paused
	WorkedAt time.Time     // when the latest successful attempt began

	workedTick int64  // the same on the logical clock
	streak     uint32 // numbers the runs of failures; each success starts a new one
	events     int    // that have failed in this streak
	first      [eventsMin]string
	pausedAt   time.Time
}

// Trail is what the detector knows about one delivery.
type Trail struct {
	WasAtFault bool // AtFault in an earlier delivery
	AtFault    bool // a later message has succeeded, so this one's failures do not indicate an outage
	Counts     bool // its latest failure counts towards MaxAttempts
	InPause    bool // its latest failure came during a pause

	failed      bool
	counted     bool // it is one of the events of lastStreak
	startTick   int64
	firstStreak uint32
	lastStreak  uint32
}

// Input is the end of a handler's run.
type Input struct {
	ID        string // of the event, so that duplicates count once
	StartedAt time.Time
	Now       time.Time
	// A logical clock orders the attempts. An attempt starts when its message is ready to run.
	StartTick, Tick int64

	Succeeded, Unavailable, TimedOut, OutcomeUnknown bool
}

// Step returns the worker's state and the delivery's trail after a run.
func Step(p Policy, s State, t Trail, in Input) (State, Trail) {
	if in.Succeeded {
		if in.StartedAt.After(s.WorkedAt) {
			s.WorkedAt = in.StartedAt
		}
		return s.resumed(in.StartTick), t
	}
	t.InPause = false
	t.Counts = !in.Unavailable
	if !p.Detect && !in.Unavailable {
		return s, t
	}
	if !t.failed {
		t.failed, t.startTick, t.firstStreak = true, in.StartTick, s.streak
	}
	// The message has failed both before and after a later one succeeded, or it hung meanwhile.
	t.AtFault = t.WasAtFault || t.startTick <= s.workedTick && (t.firstStreak != s.streak || in.TimedOut)
	known := t.counted && t.lastStreak == s.streak || slices.Contains(s.first[:], in.ID)
	if !t.AtFault && !known {
		if s.events < eventsMin {
			s.first[s.events] = in.ID
		}
		s.events++
		t.counted, t.lastStreak = true, s.streak
	}
	switch {
	case s.events < eventsMin:
		return s, t
	case s.Interval == 0:
		s.pausedAt = in.Now
	case !in.Unavailable && p.expired(s.events, in.Now.Sub(s.pausedAt)):
		return s.resumed(in.Tick), t
	}
	t.Counts, t.InPause = false, true
	s.Interval = p.RetryDelay
	if in.Unavailable || in.OutcomeUnknown {
		s.Interval *= slowProbe
	}
	return s, t
}

func (s State) resumed(tick int64) State {
	return State{WorkedAt: s.WorkedAt, workedTick: max(s.workedTick, tick), streak: s.streak + 1}
}

func (p Policy) expired(events int, paused time.Duration) bool {
	if p.PauseMax > 0 {
		return paused >= p.PauseMax
	}
	return paused/time.Duration(events*delaysPerEvent) >= p.RetryDelay
}
