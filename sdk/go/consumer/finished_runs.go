package consumer

import (
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/leases"
)

// A handler can finish after its event was granted again, and the server then refuses its completion.
// The worker keeps that completion. If a later grant is its own, it stores the completion instead of
// repeating the effect.

const (
	finishedRunsMax = 1024
	// finishedRunAgeMax keeps a completion from outliving its record, whose ID could be used again.
	finishedRunAgeMax = 10 * time.Minute
)

// finishedRuns holds the completions that the server has not accepted.
type finishedRuns struct {
	mu      sync.Mutex
	byEvent map[leases.Key]finishedRun
}

type finishedRun struct {
	done    warifu.Completion
	attempt uint32
	at      time.Time
}

func eventKey(e *warifu.Event) leases.Key { return leases.Key{Consumer: e.Consumer, EventID: e.ID} }

// put ignores an unprotected run, whose attempt is 0, because the journal keeps its completion.
func (t *finishedRuns) put(e *warifu.Event, attempt uint32, done warifu.Completion) {
	if attempt == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byEvent == nil || len(t.byEvent) == finishedRunsMax {
		t.byEvent = map[leases.Key]finishedRun{}
	}
	t.byEvent[eventKey(e)] = finishedRun{done, attempt, time.Now()}
}

// before returns the completion of an attempt that preceded g.
func (t *finishedRuns) before(e *warifu.Event, g *warifu.Grant) (warifu.Completion, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	run, ok := t.byEvent[eventKey(e)]
	if ok && !g.Unprotected && (g.Attempt <= run.attempt || time.Since(run.at) > finishedRunAgeMax) {
		delete(t.byEvent, eventKey(e)) // the event may have a new record
		ok = false
	}
	return run.done, ok && !g.Unprotected
}

// update follows a Do call. Only its result shows that a handler's error was a rejection.
func (t *finishedRuns) update(e *warifu.Event, attempt uint32, r *warifu.Result) {
	switch {
	case r.Accepted:
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.byEvent, eventKey(e))
	case r.Applied && r.Outcome == warifu.Rejected:
		t.put(e, attempt, warifu.Completion{Outcome: r.Outcome, Body: r.Body, ContentType: r.ContentType, Metadata: r.Metadata})
	}
}
