package overload

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// limiterModel drives a limiter without goroutines, on a fake clock. It tracks
// independently which calls hold a slot and which wait for one.
type limiterModel struct {
	t       *rapid.T
	limiter *Limiter
	now     time.Duration
	step    int
	held    []holder
	waiting []*queuedCall
	// lastLowerGrant is the step in which a class below Finish last got a slot.
	lastLowerGrant int
}

type holder struct {
	class Class
	since time.Duration
}

type queuedCall struct {
	waiter   *waiter
	class    Class
	step     int
	deadline time.Duration
}

func newLimiterModel(t *rapid.T) *limiterModel {
	w := &limiterModel{t: t}
	var err error
	w.limiter, err = New(Config{
		Ceiling: rapid.IntRange(1, 200).Draw(t, "ceiling"),
		Clock:   func() time.Time { return time.Unix(0, 0).Add(w.now) },
	})
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *limiterModel) runStep(op func()) {
	w.step++
	w.limiter.mu.Lock()
	defer w.limiter.mu.Unlock()
	op()
	w.collectDecisions()
	w.check()
}

// arrive admits a call with a random class, deadline and timing mode.
func (w *limiterModel) arrive() {
	c := Class(rapid.IntRange(0, Classes-1).Draw(w.t, "class"))
	now := w.now
	if rapid.IntRange(0, 3).Draw(w.t, "untimed") == 0 {
		now = untimed
	}
	waiter, err := w.limiter.admit(c, now)
	switch {
	case err != nil:
		if queued := w.limiter.Queued(c); queued < w.limiter.queueMax.Load() {
			w.t.Fatalf("a %v call was refused with only %d of %d queued", c, queued, w.limiter.queueMax.Load())
		}
	case waiter == nil:
		w.recordGrant(c, w.now)
	default:
		q := &queuedCall{waiter: waiter, class: c, step: w.step}
		if rapid.Bool().Draw(w.t, "has deadline") {
			q.deadline = max(1, w.now+time.Duration(rapid.Int64Range(0, int64(200*time.Millisecond)).Draw(w.t, "time left")))
		}
		waiter.deadline = q.deadline
		w.waiting = append(w.waiting, q)
	}
}

func (w *limiterModel) recordGrant(c Class, since time.Duration) {
	w.held = append(w.held, holder{c, since})
	limit := w.limiter.mu.control.Limit()
	if c != Finish {
		w.lastLowerGrant = w.step
		limit = unreserved(limit)
	}
	if w.limiter.mu.working > limit {
		w.t.Fatalf("a %v call got slot %d, above its limit of %d", c, w.limiter.mu.working, limit)
	}
}

// finish ends one of the calls that have a slot.
func (w *limiterModel) finish() {
	if len(w.held) == 0 {
		return
	}
	i := rapid.IntRange(0, len(w.held)-1).Draw(w.t, "which")
	h := w.held[i]
	w.held = slices.Delete(w.held, i, i+1)
	now := w.now
	if rapid.IntRange(0, 3).Draw(w.t, "untimed") == 0 {
		now = untimed
	} else {
		o := Outcome(rapid.IntRange(0, int(Dropped)).Draw(w.t, "outcome"))
		w.limiter.recordSample(h.class, o, rapid.IntRange(0, 500).Draw(w.t, "items"), w.now-h.since)
	}
	w.limiter.release(h.class, now)
}

// leave cancels or times out one of the waiting calls.
func (w *limiterModel) leave() {
	if len(w.waiting) == 0 {
		return
	}
	i := rapid.IntRange(0, len(w.waiting)-1).Draw(w.t, "which")
	q := w.waiting[i]
	w.waiting = slices.Delete(w.waiting, i, i+1)
	cause := rapid.SampledFrom([]error{context.Canceled, ErrOverloaded}).Draw(w.t, "why")
	if err := w.limiter.endWait(q.waiter, w.now, cause); !errors.Is(err, cause) {
		w.t.Fatalf("endWait(%v) = %v, want the same error", cause, err)
	}
	w.checkRefusal(q, cause)
}

// checkRefusal fails if a lower class got a slot while the refused Finish call waited.
func (w *limiterModel) checkRefusal(q *queuedCall, err error) {
	if q.class == Finish && w.lastLowerGrant > q.step {
		w.t.Fatalf("Finish waits since step %d and ends with %v; a lower class was given a slot in step %d", q.step, err, w.lastLowerGrant)
	}
}

// collectDecisions handles the waiters that the limiter has woken, refusals first.
func (w *limiterModel) collectDecisions() {
	var granted []*queuedCall
	rest := w.waiting[:0]
	for _, q := range w.waiting {
		if !q.waiter.decided {
			rest = append(rest, q)
			continue
		}
		<-q.waiter.ready
		late := q.deadline != 0 && q.deadline-w.now < w.limiter.mu.control.Median(q.class)
		if late != (q.waiter.err != nil) {
			w.t.Fatalf("a %v call with %v left got %v, want an error exactly if that is below the median of %v", q.class, q.deadline-w.now, q.waiter.err, w.limiter.mu.control.Median(q.class))
		}
		if late {
			w.checkRefusal(q, q.waiter.err)
		} else {
			granted = append(granted, q)
		}
	}
	w.waiting = rest
	for _, q := range granted {
		for _, other := range rest {
			if other.class > q.class {
				w.t.Fatalf("%v was given a slot before %v", q.class, other.class)
			}
		}
	}
	for _, q := range granted {
		w.recordGrant(q.class, w.now)
	}
}

// check compares the limiter's counters with the model, and checks that no call waits for a free slot.
func (w *limiterModel) check() {
	var held, waiting [Classes]int
	for _, h := range w.held {
		held[h.class]++
	}
	for _, q := range w.waiting {
		waiting[q.class]++
	}
	if w.limiter.mu.working != len(w.held) || w.limiter.mu.byClass != held || w.limiter.mu.waiting != len(w.waiting) {
		w.t.Fatalf("%d have a slot %v and %d wait; want %v and %d", w.limiter.mu.working, w.limiter.mu.byClass, w.limiter.mu.waiting, held, len(w.waiting))
	}
	for c := range Class(Classes) {
		if w.limiter.Queued(c) != int64(waiting[c]) {
			w.t.Fatalf("%d of class %v wait, want %d", w.limiter.Queued(c), c, waiting[c])
		}
		if waiting[c] > 0 && w.limiter.slotAvailable(c) {
			w.t.Fatalf("%d of class %v wait though a slot is free", waiting[c], c)
		}
	}
	if limit := w.limiter.mu.control.Limit(); w.limiter.Limit() != limit {
		w.t.Fatalf("the controller's limit is %d, but Limit() = %d", limit, w.limiter.Limit())
	}
	if limit, ceiling := w.limiter.mu.control.Limit(), w.limiter.cfg.Ceiling; limit > ceiling || limit < min(limitMin, ceiling) {
		w.t.Fatalf("the limit is %d, want it between the minimum and the ceiling", limit)
	}
}

// After any sequence of operations the counters are right, higher classes go first,
// no call waits for a free slot, and Finish is never refused in favor of a lower class.
func TestRandomOperationsKeepCountersAndPriorityOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := newLimiterModel(t)
		t.Repeat(map[string]func(*rapid.T){
			"arrive":  func(*rapid.T) { w.runStep(w.arrive) },
			"arrives": func(*rapid.T) { w.runStep(w.arrive) },
			"burst": func(t *rapid.T) {
				for range rapid.IntRange(1, 50).Draw(t, "many") {
					w.runStep(w.arrive)
				}
			},
			"finish": func(*rapid.T) { w.runStep(w.finish) },
			"leave":  func(*rapid.T) { w.runStep(w.leave) },
			"advance clock": func(t *rapid.T) {
				w.now += time.Duration(rapid.Int64Range(1, int64(300*time.Millisecond)).Draw(t, "passes"))
			},
		})
		for len(w.held)+len(w.waiting) > 0 {
			w.runStep(w.finish)
			w.runStep(w.leave)
		}
		if w.limiter.mu.working != 0 || w.limiter.mu.waiting != 0 {
			t.Fatalf("after draining: %d calls hold a slot and %d wait, want 0 and 0", w.limiter.mu.working, w.limiter.mu.waiting)
		}
	})
}
