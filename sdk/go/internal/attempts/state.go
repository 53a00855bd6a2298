package attempts

import (
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/internal/validate"
)

// givenUp takes the place of the next run's time.
const givenUp = -1

// state is the content of a side row. Its times are Unix milliseconds of the workers' clocks, as in the note.
type state struct {
	// crashes counts the attempts that have begun and not ended, including any that are running.
	crashes int64
	// attempt is the number of the latest attempt, and reported that of the latest that has failed.
	attempt, reported int64
	at                int64 // when the latest attempt began or failed; 0 in a row of release 0.2.0
	notBefore         int64
	note              string
}

func (s *state) progress(now int64) progress.Progress {
	p := progress.Progress{
		Crashes: uint32(s.crashes), Attempt: uint32(s.attempt), GivenUp: s.notBefore == givenUp, Note: s.note, //nolint:gosec // small counts
		Age: max(0, millis(now-s.at)), DueIn: max(0, millis(s.notBefore-now)),
	}
	if millis(s.at-now) > validate.EventTimeSkewMax { // it was written by a clock that was ahead, which must not prolong a wait
		p.Age, p.DueIn = millis(now), 0
	}
	return p
}

func millis(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// begin starts an attempt if the progress passes the gate, and reports whether it has.
func (s *state) begin(gate *progress.Claim, now int64) bool {
	if gate.Restart && (gate.ExpectedAttempt == 0 || int64(gate.ExpectedAttempt) == s.attempt) {
		*s = state{attempt: s.attempt}
	}
	gate.Found = s.progress(now)
	gate.Deferred = gate.Found.Crashes > gate.CrashesMax || gate.Found.DueIn > 0 || gate.Found.GivenUp
	if gate.Deferred {
		return false
	}
	s.crashes++
	s.attempt++
	s.at, s.notBefore = now, 0
	gate.Found.Attempt++
	return true
}

// fail applies a report, unless it is resent or a later attempt has begun. It reports whether it has.
func (s *state) fail(attempt int64, f *progress.Failure, now int64) bool {
	if attempt != s.attempt || attempt == s.reported {
		return false
	}
	*s = state{attempt: attempt, reported: attempt, at: now, notBefore: max(now, f.Due.UnixMilli()), note: f.Note}
	if f.GiveUp {
		s.notBefore = givenUp
	}
	return true
}

// encode returns all but the crashes. sdk/vectors/README.md defines it.
func (s *state) encode() string {
	return fmt.Sprintf("%d.%d.%d.%d %s", s.attempt, s.reported, s.at, s.notBefore, s.note)
}

// decode takes an unreadable text for an empty one, which blocks no event.
func decode(crashes int64, text string) state {
	s := state{crashes: max(crashes, 0)}
	numbers, note, _ := strings.Cut(text, " ")
	if text == "" { // a new row
		return s
	}
	if _, err := fmt.Sscanf(numbers, "%d.%d.%d.%d", &s.attempt, &s.reported, &s.at, &s.notBefore); err != nil {
		return state{crashes: s.crashes}
	}
	s.note = note
	return s
}
