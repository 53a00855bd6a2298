package warifu

import (
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// ClaimOption configures a single claim.
type ClaimOption interface{ applyClaim(*claimSettings) }

type claimSettings struct {
	attemptID   string
	worker      string
	traceID     string
	generatedID bool // Client.decide generates attemptID, so the caller cannot reuse it
	lease       time.Duration
	renewUntil  time.Time
	wait        time.Duration
	failClosed  bool // asks the server to fail closed regardless of the consumer's policy
	alreadyRan  bool // the event has run or may have, so the claim must not fail open

	renewTogether bool // the grant is one of a batch

	gate *progress.Claim // set only by the consumer loop, which then reports a failure itself

	recovery     *recovery
	recoverFence int64 // of the attempt in doubt whose effect was looked up

	stepRecoveries []*stepRecovery
	recoveredSteps []progress.Step
	kinds          rejections // set only by Do

	observed, hasAlternative bool // as in the request
	hints                    *observeHints
}

type claimOptionFunc func(*claimSettings)

func (f claimOptionFunc) applyClaim(s *claimSettings) { f(s) }

// WithAttemptID sets the attempt's UUID. Use it to retry a claim yourself after
// [ErrOutcomeUnknown] or a restart. The ID must be random and must not be shared
// between attempts. By default, each call generates a new one.
//
// With this option, the client neither abandons the attempt nor resends its release in the
// background. See "Abandoned attempts" in the package documentation.
func WithAttemptID(id string) ClaimOption {
	return claimOptionFunc(func(s *claimSettings) { s.attemptID = id })
}

// WithLease sets the lease duration, after which another attempt may take over. It
// must be between 1 s and 24 h, and within the consumer's maximum. The default is the
// consumer's default lease, normally 30 s. Do renews the lease while its handler runs.
func WithLease(d time.Duration) ClaimOption {
	return claimOptionFunc(func(s *claimSettings) { s.lease = d })
}

// WithRenewUntil makes Do stop renewing the lease once it lasts until t, to within a second. Use it
// in a process that will be frozen or killed at a known time. It does not shorten the first lease.
// Without [WithLease], the last renewal can exceed t by the consumer's default lease.
func WithRenewUntil(t time.Time) ClaimOption {
	return claimOptionFunc(func(s *claimSettings) { s.renewUntil = t })
}

// WithWait makes the server wait up to d, at most 30 s, for another attempt to finish
// before it returns InProgress. Claims that wait are not batched. The wait does not
// count against the lease, which starts when it is granted.
func WithWait(d time.Duration) ClaimOption {
	return claimOptionFunc(func(s *claimSettings) { s.wait = d })
}

// WithTraceID sets the trace ID that appears in the event's history. The default is
// the trace of the OpenTelemetry span in the call's context, if there is one. A zero
// ID selects the default.
//
// The default needs no [WithTracerProvider], and each claim keeps its own ID in a batch. Package
// consumer uses the message's traceparent header. Package idemhttp uses the request's, if the
// request's context has no span.
func WithTraceID(id trace.TraceID) ClaimOption {
	text := traceText(id)
	return claimOptionFunc(func(s *claimSettings) { s.traceID = text })
}

func traceText(id trace.TraceID) string {
	if !id.IsValid() {
		return ""
	}
	return id.String()
}

func newClaimSettings(opts []ClaimOption) claimSettings {
	var s claimSettings
	if len(opts) > 0 {
		s = applyClaimOptions(opts)
	}
	s.generatedID = s.attemptID == ""
	return s
}

// applyClaimOptions is a separate function so that a claim without options can skip it and save an
// allocation: passing &s to an option moves s to the heap.
func applyClaimOptions(opts []ClaimOption) claimSettings {
	var s claimSettings
	for _, o := range opts {
		o.applyClaim(&s)
	}
	return s
}
