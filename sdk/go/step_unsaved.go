package warifu

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/progress"
)

const (
	unsavedStepsBytesMax = 16 << 20
	// unsavedStepsAgeMax keeps a result from outliving its record, whose ID could be used again.
	unsavedStepsAgeMax = time.Hour
)

// unsavedSteps holds the results that no record has: those of unprotected runs, and those whose save has failed
// or came too late. If this client runs the event again, it saves them instead of repeating their effects.
type unsavedSteps struct {
	bytes atomic.Int64 // changed under mu
	mu    struct {
		sync.Mutex
		events   map[leases.Key]*unsavedEvent
		prunedAt time.Time
	}
}

type unsavedEvent struct {
	content [sha256.Size]byte
	fence   int64  // of the latest grant that has added a result, or 0
	attempt uint32 // likewise
	at      time.Time
	steps   map[string]progress.Step
	bytes   int64
}

func contentOf(r *stepRun) [sha256.Size]byte { return sha256.Sum256(fmt.Appendf(nil, "%q", r.digests)) }

// belongsTo reports whether the run is for the same content and record. A new record counts its attempts anew.
func (e *unsavedEvent) belongsTo(r *stepRun) bool {
	recreated := r.grant.Fence > e.fence && r.grant.Attempt <= e.attempt
	return time.Since(e.at) <= unsavedStepsAgeMax && !recreated && e.content == contentOf(r)
}

func (u *unsavedSteps) find(r *stepRun, name string) *progress.Step {
	if u.bytes.Load() == 0 {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	key := keyOf(r.grant.Consumer, r.grant.EventID)
	if e := u.mu.events[key]; e == nil || !e.belongsTo(r) {
		u.drop(key) // a later attempt of a new record would pass for one of the old
	} else if step, ok := e.steps[name]; ok {
		return &step
	}
	return nil
}

// put does nothing if there is no room.
func (u *unsavedSteps) put(r *stepRun, step progress.Step) {
	key, size := keyOf(r.grant.Consumer, r.grant.EventID), sizeOfUnsaved(step)
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.mu.prunedAt) > time.Minute {
		u.mu.prunedAt = time.Now()
		for old, e := range maps.All(u.mu.events) {
			if time.Since(e.at) > unsavedStepsAgeMax {
				u.drop(old)
			}
		}
	}
	if u.bytes.Load()+size > unsavedStepsBytesMax {
		return
	}
	e := u.mu.events[key]
	if e == nil || !e.belongsTo(r) {
		u.drop(key)
		if e = (&unsavedEvent{content: contentOf(r), steps: map[string]progress.Step{}}); u.mu.events == nil {
			u.mu.events = map[leases.Key]*unsavedEvent{}
		}
		u.mu.events[key] = e
	}
	if e.at = time.Now(); r.grant.Fence > e.fence {
		e.fence, e.attempt = r.grant.Fence, r.grant.Attempt
	}
	if _, known := e.steps[step.Name]; !known {
		e.steps[step.Name], e.bytes = step, e.bytes+size
		u.bytes.Add(size)
	}
}

// remove forgets one step of the grant's event, or all of them if name is empty.
func (u *unsavedSteps) remove(g *Grant, name string) {
	if u.bytes.Load() == 0 {
		return
	}
	key := keyOf(g.Consumer, g.EventID)
	u.mu.Lock()
	defer u.mu.Unlock()
	e := u.mu.events[key]
	if e == nil {
		return
	}
	if step, ok := e.steps[name]; ok {
		delete(e.steps, name)
		e.bytes -= sizeOfUnsaved(step)
		u.bytes.Add(-sizeOfUnsaved(step))
	}
	if name == "" || len(e.steps) == 0 {
		u.drop(key)
	}
}

// drop needs mu.
func (u *unsavedSteps) drop(key leases.Key) {
	if e := u.mu.events[key]; e != nil {
		u.bytes.Add(-e.bytes)
		delete(u.mu.events, key)
	}
}

func sizeOfUnsaved(step progress.Step) int64 {
	return int64(pendingEntryBytes + len(step.Name) + len(step.Result))
}
