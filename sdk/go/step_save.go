package warifu

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

// lastSaveTimeout limits a save whose handler is canceled. The consumer loop abandons that handler after 3 s.
const lastSaveTimeout = 2 * time.Second

// stepSaver sends one grant's results and reports of no effect, one request at a time. The reports of
// concurrent steps share the next request. Client.stepSaves goes on with it after a failure.
type stepSaver struct {
	client *Client
	grant  Grant
	lease  time.Duration // what was left of it at the first step

	// turn is a lock that a waiter can give up.
	turn chan struct{}

	mu struct {
		sync.Mutex
		unconfirmed []progress.Step
		refusal     *Error // the server will accept no further report
		inCall      bool   // the handler's Do call has not returned, so Close waits
	}
}

func newStepSaver(c *Client, g *Grant, inCall bool) *stepSaver {
	s := &stepSaver{client: c, grant: *g, lease: time.Until(g.LeaseUntil), turn: make(chan struct{}, 1)}
	s.mu.inCall = inCall
	return s
}

// finish sends a result until it gets a definite answer, the handler is canceled, or a lease's time has passed.
// onFailure is called after the first try that fails.
func (s *stepSaver) finish(ctx, handler context.Context, report progress.Step, onFailure func()) *Error {
	s.add(report)
	err := s.flushFromStep(ctx)
	if err == nil {
		return nil
	}
	onFailure()
	if conclusive(err) {
		return err
	}
	s.resendInBackground()
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(handler, cancel)()
	until := time.Now().Add(max(s.lease, completeTimeout))
	for round := 0; err != nil && err.indeterminate() && s.client.awaitRound(waiting, err, &round, until); {
		err = s.flushFromStep(waiting)
	}
	if !conclusive(err) && waiting.Err() != nil {
		return s.lastTry(ctx)
	}
	return err
}

// withdraw reports that a start had no effect.
func (s *stepSaver) withdraw(ctx context.Context, start progress.Step) {
	start.Status = progress.NoEffect
	s.add(start)
	if !conclusive(s.lastTry(ctx)) {
		s.resendInBackground()
	}
}

func (s *stepSaver) lastTry(ctx context.Context) *Error {
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, lastSaveTimeout)
	defer cancel()
	return s.flushFromStep(ctx)
}

// add keeps the unconfirmed reports within one request. The server could not keep more results either.
func (s *stepSaver) add(report progress.Step) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sizeOfResults(s.mu.unconfirmed)+len(report.Result) > resultBytesMax {
		report = report.WithoutResult()
	}
	s.mu.unconfirmed = append(s.mu.unconfirmed, report)
}

func (s *stepSaver) pending() []progress.Step {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.unconfirmed)
}

// refused reports whether the record lacks a report although the grant is still its latest.
func (s *stepSaver) refused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.refusal != nil && !errors.Is(s.mu.refusal, ErrStale)
}

func (s *stepSaver) resendInBackground() {
	s.client.stepSaves.enqueue(&pendingCompletion{grant: s.grant, steps: s})
}

// leaveCall does not wait for a request in flight, which a silent server can hold up.
func (s *stepSaver) leaveCall() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.inCall = false
}

// enterGate makes Close wait for a step's request, which may outlive the Do call.
func (s *stepSaver) enterGate() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.inCall {
		s.client.gate.join()
		return true
	}
	return s.client.gate.enter()
}

func (s *stepSaver) flushFromStep(ctx context.Context) *Error {
	if !s.enterGate() {
		return closedError(opSave)
	}
	defer s.client.gate.exit()
	if deadline := shutdown.FromContext(ctx); ctx.Done() == nil && deadline != nil { // the step is detached from its handler
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(deadline, cancel)()
	}
	return s.flush(ctx)
}

// flush sends the unconfirmed reports, if there are any.
func (s *stepSaver) flush(ctx context.Context) *Error {
	select {
	case s.turn <- struct{}{}:
	default:
		select {
		case s.turn <- struct{}{}:
		case <-ctx.Done():
			return &Error{Op: opSave, cause: context.Cause(ctx)}
		}
	}
	defer func() { <-s.turn }()
	return s.send(ctx)
}

func (s *stepSaver) send(ctx context.Context) *Error {
	var err *Error
	reports := s.pending()
	if len(reports) > 0 {
		if err = s.client.saveSteps(ctx, &s.grant, reports...); !conclusive(err) {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.unconfirmed = slices.Delete(s.mu.unconfirmed, 0, len(reports)); err != nil {
		s.mu.refusal = err // another step may be waiting for this answer
	}
	return s.mu.refusal
}

func (c *Client) saveSteps(ctx context.Context, g *Grant, reports ...progress.Step) *Error {
	ctx, span := c.startSpan(ctx, opSave, g.Consumer)
	err := c.requests.saveSteps(ctx, g, reports)
	span.endCall(err)
	return err
}

// deliverSteps sends an event's unconfirmed steps. Without them, whoever gets its next grant would run them again.
func (c *Client) deliverSteps(ctx context.Context, consumer, eventID string) *Error {
	if p := c.stepSaves.find(&Event{Consumer: consumer, ID: eventID}); p != nil {
		return c.stepSaves.deliver(ctx, p)
	}
	return nil
}

func (c *Client) stepPolicy() resendPolicy {
	policy := c.completionPolicy()
	policy.send = func(ctx context.Context, p *pendingCompletion) *Error { return p.steps.flush(ctx) }
	policy.logDrop = func(g *Grant, cause string) {
		c.log.Error("warifu: a step was not recorded; it may run twice", "consumer", g.Consumer, "fence", g.Fence, "error", cause)
	}
	return policy
}

func sizeOfResults(steps []progress.Step) (n int) {
	for i := range steps {
		n += len(steps[i].Result)
	}
	return n
}

func sizeOfSteps(steps []progress.Step) int {
	return len(steps)*(itemOverheadBytes+stepNameBytesMax) + sizeOfResults(steps)
}
