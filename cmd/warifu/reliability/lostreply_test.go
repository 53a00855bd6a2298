package reliability_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"
	"uuid"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// lossyClient is an SDK client whose network loses replies. Its plain client has a reliable
// network, to inspect the server's state.
type lossyClient struct {
	t      *testing.T
	losses *lossPlan
	sdk    *warifu.Client
	plain  claimClient
}

func newLossyClient(t *testing.T, p *process, opts ...warifu.Option) *lossyClient {
	t.Helper()
	l := &lossyClient{t: t, losses: &lossPlan{}}
	opts = append([]warifu.Option{warifu.WithTimeout(waitTimeout), warifu.WithRetry(warifu.RetryPolicy{DelayMin: time.Millisecond})}, opts...)
	l.sdk = p.sdk(func(next http.RoundTripper) http.RoundTripper {
		return &lossyTransport{next: next, choose: l.losses.choose}
	}, opts...)
	l.plain, _ = p.dial(nil)
	return l
}

func (l *lossyClient) send(o op) reply {
	l.t.Helper()
	r, err := send(l.t.Context(), l.plain, o)
	if err != nil {
		l.t.Fatal(err)
	}
	return r
}

// requireResent checks that the last call was sent once for each lost reply, and once more.
func (l *lossyClient) requireResent(lost int) {
	l.t.Helper()
	if got := l.losses.replyCount(); got != lost+1 {
		l.t.Errorf("%d sends, want %d", got, lost+1)
	}
}

// The reply to each kind of call is lost in each way, once or twice. The SDK must resend the
// call, so that its caller sees one grant, one completion or one release.
func TestSDKRetriesLostRepliesWithoutDuplicateEffects(t *testing.T) {
	t.Parallel()
	p := newHost(t).start()
	for how, name := range lossNames {
		for _, losses := range []int{1, 2} {
			t.Run(fmt.Sprint(name, " ", losses), func(t *testing.T) {
				t.Parallel()
				lost := slices.Repeat([]replyLoss{how}, losses)
				// Each check has a new client, because a client's retry budget limits its resends.
				newLossyClient(t, p).checkExtendAndComplete(lost)
				newLossyClient(t, p).checkRelease(lost)
				newLossyClient(t, p).checkRecord(lost)
			})
		}
	}
}

func (l *lossyClient) checkExtendAndComplete(lost []replyLoss) {
	l.t.Helper()
	event, g := l.claim(lost)
	l.losses.loseNext(lost...)
	longer, err := l.sdk.Extend(l.t.Context(), g, 2*leaseLength)
	if err != nil || !longer.LeaseUntil.After(g.LeaseUntil) {
		l.t.Errorf("Extend: error %v, want a later lease end", err)
	}
	l.requireResent(len(lost))
	l.losses.loseNext(lost...)
	if err := l.sdk.Complete(l.t.Context(), g, warifu.Completion{Body: []byte("done")}); err != nil {
		l.t.Errorf("complete: %v", err)
	}
	l.requireResent(len(lost))
	l.requireRecord(event, reply{verdict: "COMPLETED", attempt: g.AttemptID, number: 1, fence: g.Fence, takeover: "UNSPECIFIED", body: "done"})
}

// requireGrant calls for a new event while replies are lost, and requires a grant. Two lost
// replies that take a second rightly open the SDK's circuit breaker. The caller then resends
// that attempt itself; a call that the breaker refuses sends nothing.
func (l *lossyClient) requireGrant(lost []replyLoss, call func(warifu.Event, ...warifu.ClaimOption) (warifu.Claim, error)) (string, warifu.Claim) {
	l.t.Helper()
	event := uuid.New().String()
	l.losses.loseNext(lost...)
	start := time.Now()
	answer, err := call(warifu.Event{Consumer: holdConsumer, ID: event})
	if errors.Is(err, warifu.ErrUnavailable) && time.Since(start) >= time.Second {
		attempt := cmp.Or(l.send(op{kind: lookupCall, consumer: holdConsumer, event: event}).attempt, uuid.New().String())
		poll.Eventually(l.t, "the circuit breaker admits the claim", func() bool {
			answer, err = call(warifu.Event{Consumer: holdConsumer, ID: event}, warifu.WithAttemptID(attempt))
			return !errors.Is(err, warifu.ErrUnavailable)
		})
	}
	if err != nil || answer.Decision != warifu.Granted {
		l.t.Fatalf("claim = %+v, %v; want a grant", answer, err)
	}
	l.requireResent(len(lost))
	return event, answer
}

// claim claims a new event while replies are lost. The server must have made only one grant.
func (l *lossyClient) claim(lost []replyLoss) (string, warifu.Grant) {
	l.t.Helper()
	event, answer := l.requireGrant(lost, func(e warifu.Event, opts ...warifu.ClaimOption) (warifu.Claim, error) {
		return l.sdk.Claim(l.t.Context(), e, append(opts, warifu.WithLease(leaseLength))...)
	})
	g := answer.Grant
	l.requireRecord(event, reply{verdict: "IN_PROGRESS", attempt: g.AttemptID, number: 1, fence: g.Fence, takeover: "UNSPECIFIED"})
	return event, g
}

func (l *lossyClient) requireRecord(event string, want reply) {
	l.t.Helper()
	if got := l.send(op{kind: lookupCall, consumer: holdConsumer, event: event}); got != want {
		l.t.Errorf("stored record = %+v, want %+v", got, want)
	}
}

// checkRelease claims and releases. The next claim must be granted as attempt 2.
func (l *lossyClient) checkRelease(lost []replyLoss) {
	l.t.Helper()
	event, g := l.claim(lost)
	l.losses.loseNext(lost...)
	if err := l.sdk.Release(l.t.Context(), g); err != nil {
		l.t.Errorf("release: %v", err)
	}
	l.requireResent(len(lost))
	second := l.send(op{kind: claimCall, consumer: holdConsumer, event: event, attempt: uuid.New().String()})
	if second.verdict != "GRANTED" || second.number != 2 || second.fence <= g.Fence || second.takeover != "RELEASED" {
		l.t.Errorf("claim after the release = %+v, want attempt 2 granted with a higher fence", second)
	}
}

// checkRecord claims and completes in one call. Its resend must be reported as granted, and
// not as a duplicate of itself.
func (l *lossyClient) checkRecord(lost []replyLoss) {
	l.t.Helper()
	event, answer := l.requireGrant(lost, func(e warifu.Event, opts ...warifu.ClaimOption) (warifu.Claim, error) {
		return l.sdk.Record(l.t.Context(), e, warifu.Completion{Body: []byte("at once")}, opts...)
	})
	if !answer.Grant.Recorded || !answer.Accepted {
		l.t.Fatalf("Record = %+v, want it recorded and accepted", answer)
	}
	l.requireRecord(event, reply{
		verdict: "COMPLETED", attempt: answer.Grant.AttemptID, number: 1, fence: answer.Grant.Fence, takeover: "UNSPECIFIED", body: "at once",
	})
}

// The SDK does not retry here, so it returns ErrOutcomeUnknown. The caller then resends with
// the same attempt ID.
func TestManualResendAfterALostReplyGetsTheSameGrant(t *testing.T) {
	t.Parallel()
	p := newHost(t).start()
	for how, name := range lossNames {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLossyClient(t, p, warifu.WithRetry(warifu.RetryPolicy{Tries: 1}))
			event, attempt := uuid.New().String(), uuid.New().String()
			claim := func() (warifu.Claim, error) {
				return l.sdk.Claim(t.Context(), warifu.Event{Consumer: holdConsumer, ID: event}, warifu.WithAttemptID(attempt), warifu.WithLease(leaseLength))
			}
			l.losses.loseNext(how)
			if answer, err := claim(); !errors.Is(err, warifu.ErrOutcomeUnknown) || answer.Decision != warifu.Undecided {
				t.Fatalf("claim with a lost reply = %v, %v; want Undecided and ErrOutcomeUnknown", answer.Decision, err)
			}
			stored := l.send(op{kind: lookupCall, consumer: holdConsumer, event: event})
			again, err := claim()
			if err != nil || again.Decision != warifu.Granted || again.Grant.Fence != stored.fence || again.Grant.Attempt != 1 {
				t.Errorf("resend = %+v, %v; want the stored grant %+v", again, err, stored)
			}
			rival := l.send(op{kind: claimCall, consumer: holdConsumer, event: event, attempt: uuid.New().String()})
			if rival.verdict != "IN_PROGRESS" {
				t.Errorf("claim by another attempt = %+v, want IN_PROGRESS", rival)
			}
		})
	}
}

// The caller cancels after the server has made the grant, and before the reply arrives.
func TestManualResendAfterCancellationGetsTheSameGrant(t *testing.T) {
	t.Parallel()
	p := newHost(t).start()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	wrap := func(next http.RoundTripper) http.RoundTripper {
		return &lossyTransport{next: next, choose: func(*http.Request) replyLoss {
			if ctx.Err() != nil {
				return notLost
			}
			cancel()
			return hangs
		}}
	}
	client, _ := p.dial(wrap)
	o := op{kind: claimCall, consumer: regrantConsumer, event: "left", attempt: uuid.New().String()}
	if r, err := send(ctx, client, o); err != nil || r.verdict != unknown {
		t.Fatalf("canceled claim = %+v, %v; want an unknown outcome", r, err)
	}
	stored, err := send(t.Context(), client, op{kind: lookupCall, consumer: regrantConsumer, event: "left"})
	if err != nil || stored.verdict != "IN_PROGRESS" {
		t.Fatalf("lookup = %+v, %v; want IN_PROGRESS", stored, err)
	}
	if again, err := send(t.Context(), client, o); err != nil || again.fence != stored.fence || again.verdict != "GRANTED" {
		t.Errorf("resend = %+v, %v; want a grant with fence %d", again, err, stored.fence)
	}
}
