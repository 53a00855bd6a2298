package warifu

import (
	"cmp"
	"context"
	"slices"
	"uuid"

	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/marks"
)

// In observe mode the client takes no lease. It runs the handler first, and then reports the completion
// in one claim that also stores it. A crash therefore leaves nothing in doubt.

// WithObserve turns observe mode on or off. An observing client prevents nothing: every handler
// runs, and no error of Warifu's reaches the caller. The console shows what would have been a
// duplicate or a mismatch. Completions are stored, so they are replayed once the mode is off.
//
// [Client.Do] takes no lease, so its grant has no fencing token. It reports the event after its
// handler has finished. A failed handler or a crash reports nothing, so it puts nothing in doubt.
// Do waits up to 100 ms for the report, and not at all while the server is slow or down.
//
// The client resends a failed report for up to 24 hours, and keeps up to 64 MiB of them. That also
// covers a wrong API key, a quota, an undeclared consumer and a restored store. With [WithJournal],
// Do writes a delayed report to disk, and waits up to another 500 ms for that. After a restart, the
// next client reconciles those reports as unprotected runs, so a duplicate among them becomes a
// finding.
//
// [Client.Claim] returns Unprotected without calling the server, and [Client.Complete] reports.
// [Client.Record] reports, and returns Granted. Lookup and Policy work as usual.
//
// The packages that use the client follow it. The inbox uses no client, and always deduplicates.
//
//   - The consumer loop also runs a message without a usable ID or digest, and one that an
//     enforcing worker has parked as in doubt. It retries failed handlers as usual, but does not
//     detect messages that crash the worker. It waits up to 1 s for the server as it starts.
//   - The HTTP and RPC middleware passes on a request that is oversized, or has no usable key or
//     caller. The handler must authenticate it.
//   - A webhook receiver still refuses a delivery whose signature is wrong, or that is too large to
//     verify.
//   - A Lambda handler waits up to 1 s for its reports before it returns.
//
// Problems are counted in [Client.Observed], and each kind is logged at most once a minute. Without
// [WithLogger], they go to slog.Default.
func WithObserve(on bool) Option {
	return optionFunc(func(c *config) { c.observe = on })
}

// Observing reports whether the client is in observe mode. See [WithObserve].
func (c *Client) Observing() bool { return c.observer != nil }

// Observed returns the counts of observe mode. They are zero in any other client.
func (c *Client) Observed() ObserveStats {
	if c.observer == nil {
		return ObserveStats{}
	}
	return c.observer.tally.stats()
}

func (c *Client) observes(g *Grant) bool { return g.Observed && c.observer != nil }

// observation is an event whose handler runs whatever the server decides. It is immutable.
type observation struct {
	// forms holds the event, and then the forms in which its caller would claim it after a mismatch.
	forms    []Event
	settings claimSettings
}

func (o *observation) grant() Grant {
	e := &o.forms[0]
	return Grant{Consumer: e.Consumer, EventID: e.ID, AttemptID: o.settings.attemptID, Unprotected: true, Observed: true, observation: o}
}

func (c *Client) newObservation(ctx context.Context, e *Event, s claimSettings) *observation {
	o := &observation{forms: []Event{*e}, settings: claimSettings{
		attemptID: s.attemptID, worker: c.worker, failClosed: true, observed: true,
		traceID: cmp.Or(s.traceID, traceText(trace.SpanContextFromContext(ctx).TraceID())),
	}}
	if s.generatedID {
		o.settings.attemptID = uuid.New().String()
	}
	if s.hints != nil {
		o.forms, o.settings.hints = append(o.forms, s.hints.alternatives...), s.hints
	}
	for i := range o.forms { // the caller may reuse its slices
		digests := slices.Clone(o.forms[i].Digests)
		for n := range digests {
			digests[n].Value = slices.Clone(digests[n].Value)
		}
		o.forms[i].Digests = digests
	}
	return o
}

// unusable returns the reason why the caller could not identify the event completely, or nil.
func (o *observation) unusable() error {
	if o.settings.hints == nil {
		return nil
	}
	return o.settings.hints.unusable
}

// observeHints is a ClaimOption through which the middleware and the consumer loop tell an observing
// client what they would do without that mode.
type observeHints struct {
	alternatives []Event
	unusable     error
}

func (h *observeHints) applyClaim(s *claimSettings) {
	if s.hints != nil {
		h = &observeHints{slices.Concat(s.hints.alternatives, h.alternatives), cmp.Or(s.hints.unusable, h.unusable)}
	}
	s.hints = h
}

// doObserved is Do in observe mode. It runs the handler on a closed client too.
func (c *Client) doObserved(ctx context.Context, e *Event, handler Handler, opts []ClaimOption) (Result, error) {
	if c.gate.enter() {
		defer c.gate.exit()
	}
	kinds, invalid := rejectionsIfAny(opts)
	if invalid != nil {
		c.observer.tally.note(problemUnusable, e.Consumer, invalid)
	}
	ctx, span := c.startSpan(ctx, opDo, e.Consumer)
	returned := false
	defer func() { span.endDo(returned) }()
	result, err := c.runObserved(ctx, c.newObservation(ctx, e, newClaimSettings(opts)), kinds.wrap(handler))
	span.recordDo(&result, err)
	returned = true
	return result, kinds.replay(err)
}

func (c *Client) runObserved(ctx context.Context, o *observation, handler Handler) (Result, error) {
	running, cancel := context.WithCancel(ctx) // as in runGranted, the handler's context does not outlive Do
	defer cancel()
	g := o.grant()
	done, err := handlerResult(handler(&stepRun{Context: running, client: c, grant: g, recordConsumer: g.Consumer}, g))
	if err != nil {
		_, retryable := marks.Find[*marks.RetryableError](err)
		return Result{Unprotected: true}, scopeError(err, retryable)
	}
	c.completeObserved(ctx, &g, &done)
	return Result{Stored: done.stored(), Applied: true, Unprotected: true}.accepted(completeResult{}, nil)
}

// completeObserved reports a finished run, and waits briefly for the report.
func (c *Client) completeObserved(ctx context.Context, g *Grant, done *Completion) {
	o := g.observation
	if o == nil { // the application has rebuilt the grant from its exported fields
		o = c.newObservation(ctx, &Event{Consumer: g.Consumer, ID: g.EventID}, claimSettings{attemptID: g.AttemptID})
	}
	if err := o.unusable(); err != nil {
		c.observer.tally.note(problemUnusable, g.Consumer, err)
		if g.EventID == "" {
			return
		}
	}
	if err := checkOutcome(opComplete, done); err != nil {
		c.observer.tally.note(problemUnusable, g.Consumer, err)
		return
	}
	prepared, invalid := sanitizeCompletion(done)
	if invalid != nil {
		c.observer.tally.note(problemUnusable, g.Consumer, invalid)
	}
	r := &report{observation: o, completion: &warifuv1.Completion{}}
	prepared.fill(r.completion, false)
	c.observer.submit(ctx, r)
}

func (c *Client) claimObserved(ctx context.Context, e *Event, opts []ClaimOption) Claim {
	return Claim{Decision: Unprotected, Local: true, Grant: c.newObservation(ctx, e, newClaimSettings(opts)).grant()}
}

func (c *Client) recordObserved(ctx context.Context, e *Event, done *Completion, opts []ClaimOption) Claim {
	result := c.claimObserved(ctx, e, opts)
	c.completeObserved(ctx, &result.Grant, done)
	result.Decision, result.Accepted, result.Grant.Recorded = Granted, true, true
	return result
}
