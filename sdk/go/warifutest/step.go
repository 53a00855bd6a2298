package warifutest

import (
	"context"
	"slices"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// CrashAfterStep makes the next handler that finishes the named step lose its grant, as if its worker had died.
// The step's result is saved, and nothing after it. The step returns [warifu.ErrLeaseLost], and later steps do not run.
//
// The lease is left to expire. Advance the [Clock] past it, and deliver the event again.
func (s *Server) CrashAfterStep(name string) *Fault {
	f := &Fault{bounded: true}
	f.mu.remaining = 1
	s.crashes.mu.Lock()
	defer s.crashes.mu.Unlock()
	s.crashes.planned = append(s.crashes.planned, stepCrash{name, f})
	return f
}

type stepCrash struct {
	name  string
	fault *Fault
}

// stepCrashes outlasts restarts of the server.
type stepCrashes struct {
	mu      sync.Mutex
	planned []stepCrash
	dead    []claim.AttemptID
}

func (c *stepCrashes) isDead(a claim.AttemptID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Contains(c.dead, a)
}

// noteSave follows a save of steps that the store has applied.
func (c *stepCrashes) noteSave(t *claim.Transition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, crash := range c.planned {
		finishes := func(r claim.StepReport) bool { return r.Name == crash.name && r.Status == claim.StepFinished }
		if slices.ContainsFunc(t.Steps.Reports, finishes) && crash.fault.hit(CallRelease) {
			c.dead = append(c.dead, t.Attempt)
			return
		}
	}
}

// crashingStore treats a crashed attempt as one that no longer owns its event.
type crashingStore struct {
	storage.Store
	crashes *stepCrashes
}

// Transition implements storage.Store.
func (s crashingStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	sent := slices.Clone(ts)
	for i := range sent {
		if s.crashes.isDead(sent[i].Attempt) {
			sent[i].Attempt = claim.AttemptID{}
		}
	}
	found, err := s.Store.Transition(ctx, sent)
	for i := range found {
		if found[i].Applied && ts[i].Kind == claim.SaveSteps {
			s.crashes.noteSave(&ts[i])
		}
		if s.crashes.isDead(ts[i].Attempt) {
			found[i].Applied, found[i].Record.AttemptID = false, claim.AttemptID{}
		}
	}
	return found, err
}
