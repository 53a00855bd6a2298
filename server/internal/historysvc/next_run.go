package historysvc

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/storage/claim"
)

// The consumer loop's policy. The server only describes it.
const (
	crashesToPark       = 3
	crashesToDeadLetter = 4
)

const replayAdvice = " Replay the message, or retry the claim so that the next delivery runs."

// standing returns the event's progress. It is empty for an event without stored progress, whose expired
// lease may have nothing to do with the consumer loop.
func (e *event) standing() claim.Standing {
	// A record that is in doubt for its expiry no longer shows that its last attempt was released, and did not crash.
	if !e.record.HoldsBack() || e.record.State == claim.InDoubt && doubt.Reason(&e.record) == doubt.HalfDone {
		return claim.Standing{}
	}
	return e.record.Standing(e.now)
}

func (e *event) crashSentence() string {
	s := e.standing()
	if s.Crashes == 0 {
		return ""
	}
	return fmt.Sprintf("The event has had %s, most recently %s ago.",
		format.Plural(int64(s.Crashes), "crash", "consecutive crashes"), window.Text(s.Age.Round(time.Second)))
}

// nextRunSentence says when an event that is neither running nor in doubt runs again.
func (e *event) nextRunSentence() string {
	r, s := &e.record, e.standing()
	state := r.Effective(e.now)
	mayStillReport := !r.Failed() && (r.Live(e.now) || r.InGrace(e.now))
	switch {
	case state != claim.InProgress && state != claim.Released, mayStillReport:
		return ""
	case state == claim.InProgress && r.AtCap():
		return "The consumer allows no more attempts."
	case r.StepState == claim.StepOpen:
		return "Because a step is open, the claim goes into doubt next."
	case state == claim.InProgress && r.Policy.Hold:
		return "Under HOLD, the claim goes into doubt next."
	case r.Overdue(e.now):
		return "The event has reached its expiry half done, so it goes into doubt next."
	case s.GivenUp:
		return "Its consumer has given the event up, and dead-letters its message." + replayAdvice
	case s.Crashes >= crashesToDeadLetter:
		return "Its consumer dead-letters the message as CRASHED." + replayAdvice
	case s.Crashes == crashesToPark:
		return "Its consumer parks the message. The last try is due one retry period, 1 hour by default, after that crash."
	case s.Crashes > 0:
		return "The next delivery runs alone."
	case s.DueIn > 0 && r.LeaseUntil.Sub(e.now) > s.DueIn && state == claim.InProgress, s.DueIn == 0 && r.Live(e.now):
		return "The next run is due when that lease expires."
	case s.DueIn > 0:
		return "The next run is due in " + window.Text(max(s.DueIn.Round(time.Second), time.Second)) + "."
	case state == claim.Released:
		return "The next delivery is granted."
	}
	return "The next delivery takes over."
}
