package drive

import (
	"context"
	"errors"
	"time"
	"uuid"

	"github.com/warifu/warifu/loadtest/oracle"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// callSDK claims through the SDK, waits as long as a handler would take, and completes.
func (s *Stream) callSDK(ctx context.Context, batch []Arrival) {
	result := claimResult{Arrival: batch[0]}
	s.oracle.Asking(result.N)
	result.claim.Sent = s.clock()
	client := s.target.client(s.Clients)
	got, err := client.Claim(ctx, s.event(result.N), s.leaseOption()...)
	result.claim.Answered = s.clock()
	result.fromSDK(&got, err)
	s.check(&result)
	if got.Decision == warifu.Granted && err == nil && s.complete && s.simulateHandler(ctx) {
		s.completeSDK(ctx, client, result.N, &got.Grant)
	}
}

func (s *Stream) completeSDK(ctx context.Context, client *warifu.Client, n uint64, g *warifu.Grant) {
	s.oracle.Completing(n)
	sent := s.clock()
	err := client.Complete(ctx, *g, warifu.Completion{Body: s.events.Result(n, g.Fence)})
	s.recordSDKCompletion(n, g.Fence, sent, err)
}

// callDo runs a simulated handler through the SDK's Do, which renews the lease.
func (s *Stream) callDo(ctx context.Context, batch []Arrival) {
	n := batch[0].N
	result := claimResult{Arrival: batch[0]}
	s.oracle.Asking(n)
	result.claim.Sent = s.clock()
	ran, sent := false, time.Duration(0)
	res, err := s.target.client(s.Clients).Do(ctx, s.event(n), func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		ran, result.claim.Answered = true, s.clock()
		got := warifu.Claim{Decision: warifu.Granted, Grant: g}
		if g.Unprotected {
			got.Decision = warifu.Unprotected
		}
		result.fromSDK(&got, nil)
		s.check(&result)
		sent = s.clock() // used only if the handler is canceled
		if !s.simulateHandler(ctx) {
			return warifu.Completion{}, context.Cause(ctx)
		}
		s.oracle.Completing(n)
		sent = s.clock()
		return warifu.Completion{Body: s.events.Result(n, g.Fence)}, nil
	}, s.leaseOption()...)
	switch {
	case !ran:
		result.claim.Answered = s.clock()
		result.fromDo(&res, err)
		s.check(&result)
	case result.claim.Answer == oracle.Granted:
		s.recordSDKCompletion(n, result.claim.Fence, sent, err)
	case err != nil: // an unprotected run sends no completion, so only its failure is counted
		s.record.completed(0, errorCode(err))
	}
}

// decisionErrors maps the errors of Do that stand for a decision rather than a failure.
var decisionErrors = map[error]warifu.Decision{
	warifu.ErrInProgress: warifu.InProgress, warifu.ErrMismatch: warifu.Mismatch,
	warifu.ErrInDoubt: warifu.InDoubt, warifu.ErrTooOld: warifu.TooOld,
}

// fromDo fills in r from a call of Do that did not run the handler.
func (r *claimResult) fromDo(res *warifu.Result, err error) {
	got := warifu.Claim{Decision: warifu.Duplicate, Stored: res.Stored}
	for sentinel, decision := range decisionErrors {
		if errors.Is(err, sentinel) {
			got, err = warifu.Claim{Decision: decision}, nil
		}
	}
	r.fromSDK(&got, err)
}

func (r *claimResult) fromSDK(got *warifu.Claim, err error) {
	if err != nil {
		r.code = errorCode(err)
		return
	}
	c := &r.claim
	c.Word = got.Decision.String()
	switch got.Decision {
	case warifu.Granted:
		c.Answer, c.Fence, c.Takeover = oracle.Granted, got.Grant.Fence, got.Grant.Takeover == warifu.LeaseLapsed
		id, parseErr := uuid.Parse(got.Grant.AttemptID)
		if parseErr != nil {
			c.Answer, r.code = oracle.Failed, "no attempt"
		}
		c.Attempt = id
		c.Lease = c.Answered - c.Sent + time.Until(got.Grant.LeaseUntil)
	case warifu.Duplicate:
		c.Answer, c.Result, c.Omitted = oracle.Duplicate, got.Stored.Body, got.Stored.Omitted != warifu.NotOmitted
	case warifu.InProgress:
		c.Answer = oracle.InProgress
	case warifu.InDoubt:
		c.Answer = oracle.InDoubt
	case warifu.Unprotected:
		c.Answer = oracle.Unprotected
	case warifu.Mismatch, warifu.TooOld, warifu.Undecided:
		c.Answer = oracle.Unexpected
	}
}

func (s *Stream) event(n uint64) warifu.Event {
	e := warifu.Event{Consumer: s.Consumer, ID: s.events.ID(n)}
	if d := s.events.Digest(n); d != nil {
		e.Digests = []warifu.Digest{{Scheme: digestScheme, Value: d}}
	}
	return e
}

func (s *Stream) leaseOption() []warifu.ClaimOption {
	if s.Lease == 0 {
		return nil
	}
	return []warifu.ClaimOption{warifu.WithLease(s.Lease)}
}

// simulateHandler sleeps for the stream's handler time. It returns false if ctx is done first.
func (s *Stream) simulateHandler(ctx context.Context) bool {
	if s.HandlerTime == 0 {
		return true
	}
	return backoff.Sleep(ctx, s.HandlerTime) == nil
}

func (s *Stream) recordSDKCompletion(n uint64, fence int64, sent time.Duration, err error) {
	code := ""
	if err != nil {
		code = errorCode(err)
	}
	s.recordCompletion(n, &oracle.Completion{Sent: sent, Answered: s.clock(), Fence: fence, Acknowledged: err == nil}, code)
}
