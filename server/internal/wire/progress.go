package wire

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
)

const (
	dueInMax     = 400 * 24 * time.Hour
	limitFailure = "set if steps is empty, and only then"
)

var (
	limitDueIn = "0s-" + window.Text(dueInMax)
	limitNote  = fmt.Sprintf("at most %d bytes", claim.NoteBytesMax)
)

// zeroGate is the gate of most claims. All of them share it, so it must not be modified.
var zeroGate claim.Gate

// gate converts m, which may be nil. Consecutive claims with equal gates share one.
func (v *Validator) gate(m *warifuv1.Gate) *claim.Gate {
	if m == nil {
		return nil
	}
	gate := claim.Gate{CrashesMax: m.GetCrashesMax(), Restart: m.GetRestart(), ExpectedAttempt: m.GetExpectedAttempt()}
	if gate == zeroGate {
		return &zeroGate
	}
	if v.lastGate == nil || *v.lastGate != gate {
		v.lastGate = new(gate)
	}
	return v.lastGate
}

// Save validates a save and writes it to s.
func (v *Validator) Save(m *warifuv1.SaveItem, s *arbiter.Save) (f *fault.Fault) {
	var owner claim.Transition
	if f := v.Owner(&owner, m.GetConsumer(), m.GetEventId(), m.GetAttemptId(), m.GetFence()); f != nil {
		return f
	}
	s.Key, s.Attempt, s.Fence, s.Basis = owner.Key, owner.Attempt, owner.Fence, owner.Basis
	failure := m.GetFailure()
	if (failure == nil) == (len(m.GetSteps()) == 0) {
		return fault.Invalid("failure", limitFailure)
	}
	if failure == nil {
		s.Steps, f = v.stepChange(m.GetSteps(), claim.ByWorker, "steps")
		return f
	}
	if len(failure.GetNote()) > claim.NoteBytesMax {
		return fault.Invalid("failure.note", limitNote)
	}
	if failure.GetDueIn() != nil {
		var ok bool
		if s.Delay, ok = ParseDuration(failure.GetDueIn()); !ok || s.Delay < 0 || s.Delay > dueInMax {
			return fault.Invalid("failure.due_in", limitDueIn)
		}
	}
	s.GiveUp, s.Note, s.Release = failure.GetGiveUp(), failure.GetNote(), failure.GetRelease()
	return nil
}

// progressOf converts s, which may be nil.
func progressOf(s *claim.Standing) *warifuv1.Progress {
	if s == nil {
		return nil
	}
	p := &warifuv1.Progress{Crashes: s.Crashes, Attempt: s.Attempt, Age: durationpb.New(s.Age), GivenUp: s.GivenUp, Note: s.Note}
	if s.DueIn > 0 {
		p.DueIn = durationpb.New(s.DueIn)
	}
	return p
}
