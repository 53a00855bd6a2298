package warifu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/warifu/warifu/sdk/go/internal/marks"
	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// The protocol's limits on steps.
const (
	stepsMax         = 100
	stepNameBytesMax = 128
)

// stepRun is a handler's context. It tracks the steps of that one run.
type stepRun struct {
	context.Context //nolint:containedctx // it is a context itself, which saves an allocation per event

	client         *Client
	grant          Grant
	recordConsumer string
	digests        []Digest
	kinds          rejections
	recorded       []progress.Step // as of the grant

	mu struct {
		sync.Mutex
		renewer   *leaseRenewer // nil without a lease, and once the handler has returned
		saver     *stepSaver    // set by the first step of a protected run
		used      map[string]bool
		added     int      // names that the record does not have
		unsettled int      // steps that are running, or whose outcome is unknown
		open      []string // those of them whose start is saved
		finished  bool     // a step has had its effect in this run
	}
}

type stepRunKey struct{}

func (c *Client) newStepRun(ctx context.Context, e *Event, granted *Claim, kinds rejections) *stepRun {
	return &stepRun{
		Context: ctx, client: c, grant: granted.Grant, recordConsumer: granted.keyConsumer(e),
		digests: e.Digests, kinds: kinds, recorded: granted.steps,
	}
}

// Value implements context.Context.
func (r *stepRun) Value(key any) any {
	if key == (stepRunKey{}) {
		return r
	}
	return r.Context.Value(key)
}

func stepRunOf(ctx context.Context) *stepRun {
	run, _ := ctx.Value(stepRunKey{}).(*stepRun)
	return run
}

// step calls fn and saves its report, unless the step has finished before. It then returns that earlier report.
func (r *stepRun) step(ctx context.Context, name string, s stepSettings, fn func(context.Context) (progress.Step, error)) (*progress.Step, error) {
	recorded, err := r.admit(ctx, name)
	switch {
	case err != nil:
		return nil, stepRefusal(err)
	case recorded.Status == progress.Finished:
		return &recorded, nil
	case r.grant.Observed:
		_, err := fn(&stepContext{ctx, r, name})
		return nil, err
	}
	if unsaved := r.client.unsavedSteps.find(r, name); unsaved != nil {
		return unsaved, r.save(ctx, *unsaved)
	}
	if recorded.Status == progress.Started { // only a caller that reuses its attempt ID gets such a grant
		r.begin(name, true)
		return nil, openStepError(name)
	}
	start := progress.Step{Name: name, Status: progress.Started, Number: recorded.Number + 1}
	if s.held {
		if err := r.start(ctx, start); err != nil {
			return nil, stepRefusal(err)
		}
	}
	r.begin(name, s.held) // after a panic, the step stays unsettled
	report, err := fn(&stepContext{ctx, r, name})
	switch {
	case err == nil:
		err = r.save(ctx, report)
		r.settle(name, true, err != nil && !IsRetryable(err))
	case r.outcomeKnown(err):
		if s.held {
			r.saver().withdraw(ctx, start)
		}
		r.settle(name, false, false)
	}
	return nil, err
}

// admit checks that the step may run, and returns what the record has of it.
func (r *stepRun) admit(ctx context.Context, name string) (recorded progress.Step, err error) {
	if name == "" || len(name) > stepNameBytesMax || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return recorded, invalidStep("name", "1-128 bytes of UTF-8 without control characters")
	}
	if err := r.interrupted(ctx); err != nil {
		return recorded, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.IndexFunc(r.recorded, func(s progress.Step) bool { return s.Name == name })
	switch {
	case r.mu.used[name]:
		return recorded, invalidStep("name", fmt.Sprintf("unique within an attempt, but %q is used twice", name))
	case at >= 0:
		recorded = r.recorded[at]
	case len(r.recorded)+r.mu.added >= stepsMax:
		return recorded, invalidStep("name", "that of an earlier step, because an event can have at most 100")
	default:
		r.mu.added++
	}
	if r.mu.used == nil {
		r.mu.used = map[string]bool{}
	}
	r.mu.used[name] = true
	return recorded, nil
}

// interrupted also checks the handler's own context, from which the step's may be detached.
func (r *stepRun) interrupted(ctx context.Context) error {
	return cmp.Or(context.Cause(r.Context), context.Cause(ctx))
}

// start saves the start of a held step. After an error, the step must not run.
func (r *stepRun) start(ctx context.Context, start progress.Step) error {
	if r.grant.Unprotected {
		refusal := notAppliedError(opStep, ErrUnavailable)
		refusal.Message = fmt.Sprintf("step %q is held, so it does not run unprotected", start.Name)
		return marks.UnavailableError{Err: refusal}
	}
	failed := r.client.saveSteps(ctx, &r.grant, start)
	err := cmp.Or(r.noteStale(failed), r.interrupted(ctx))
	if err != nil && (failed == nil || !failed.NotApplied || errors.Is(failed, ErrStale)) { // a resend can be stale after the first try has applied
		r.saver().withdraw(ctx, start)
	}
	if failed != nil && failed.indeterminate() {
		return marks.UnavailableError{Err: err}
	}
	return err
}

// save stores a step's result. The client remembers one that the record lacks, for its next run of the event.
// The error is retryable while the server may yet accept the result, because a release is sent only after it.
func (r *stepRun) save(ctx context.Context, report progress.Step) error {
	unsaved := &r.client.unsavedSteps
	if r.grant.Unprotected {
		unsaved.put(r, report)
		return nil
	}
	err := r.saver().finish(ctx, r.Context, report, func() { unsaved.put(r, report) })
	switch {
	case err == nil:
		unsaved.remove(&r.grant, report.Name)
	case !conclusive(err):
		return stepRefusal(marks.UnavailableError{Err: err})
	}
	return r.noteStale(err)
}

// noteStale stops the handler if the event has another owner.
func (r *stepRun) noteStale(err *Error) error {
	if err == nil || !errors.Is(err, ErrStale) {
		return err.orNil()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.renewer != nil {
		r.mu.renewer.loseLease(err)
	}
	return fmt.Errorf("warifu: %w: %w", ErrLeaseLost, err)
}

func (r *stepRun) saver() *stepSaver {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.saver == nil {
		r.mu.saver = newStepSaver(r.client, &r.grant, r.mu.renewer != nil)
	}
	return r.mu.saver
}

// outcomeKnown reports whether a step's error says that it had no effect, or rejects the event.
func (r *stepRun) outcomeKnown(err error) bool {
	err = r.kinds.reject(err)
	_, noEffect := marks.Find[*marks.RetryableError](err)
	_, rejected := marks.Find[*rejection](err)
	_, inner := marks.Find[refusalError](err)
	return noEffect && !inner || rejected
}

// refusalError is a step's own error. It says nothing about the effect of an enclosing step.
type refusalError struct{ error }

func (e refusalError) Unwrap() error { return e.error }

func stepRefusal(err error) error { return Retryable(refusalError{err}) }

func (r *stepRun) begin(name string, held bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.unsettled++; held {
		r.mu.open = append(r.mu.open, name)
	}
}

// settle follows a step whose outcome this worker knows. If the server has refused that, the next worker will not.
func (r *stepRun) settle(name string, finished, refused bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.finished = r.mu.finished || finished
	r.mu.open = slices.DeleteFunc(r.mu.open, func(open string) bool { return open == name })
	if !refused {
		r.mu.unsettled--
	}
}

// stepsSummary is what a run's steps mean for the handler's error.
type stepsSummary struct {
	unknown, finished bool
	open              string     // a held step whose outcome is unknown
	saver             *stepSaver // nil if no step has had anything to save
}

func (r *stepRun) summary() stepsSummary {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := stepsSummary{unknown: r.mu.unsettled > 0, finished: r.mu.finished, saver: r.mu.saver}
	s.unknown = s.unknown || s.saver != nil && s.saver.refused()
	if len(r.mu.open) > 0 {
		s.open = r.mu.open[0]
	}
	return s
}

// end detaches the run from its Do call, after the handler's context is canceled. A step may outlive that.
func (r *stepRun) end() {
	r.mu.Lock()
	saver := r.mu.saver
	r.mu.renewer = nil
	r.mu.Unlock()
	if saver != nil {
		saver.leaveCall()
	}
}

func openStepError(name string) *Error {
	return &Error{
		Op: opStep, kind: ErrInDoubt, NotApplied: true, Reason: marks.ReasonStepOpen,
		Message: fmt.Sprintf("the outcome of step %q is unknown", name),
	}
}
