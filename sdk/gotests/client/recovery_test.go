package warifu_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// Under the Hold policy, an expired lease puts its event in doubt. With WithRecovery, a later
// delivery looks up whether the effect happened, once recoveryDelay has passed since the expiry.
const recoveryLease, recoveryDelay = 30 * time.Second, time.Minute

var errProvider = errors.New("the provider failed")

// paymentTest simulates a payment provider, and an event whose first attempt ended without an outcome.
type paymentTest struct {
	*testing.T
	server           *warifutest.Server
	client           *warifu.Client
	event            warifu.Event
	first            warifu.Grant // of the attempt whose lease expired
	receipt          warifu.Completion
	charges, lookups int // a case sets charges to 1 if the first attempt charged the card
	chargeErr        error
	lookupErr        error
	duringLookup     func() // runs once, after the lookup has read the provider's state
}

func (p *paymentTest) lookup(context.Context, warifu.Doubt) (warifu.Completion, bool, error) {
	p.lookups++
	found := p.charges > 0
	if during := p.duringLookup; during != nil {
		p.duringLookup = nil
		during()
	}
	return p.receipt, found, p.lookupErr
}

// deliver calls Do, and checks its error, the total number of charges and the record's state.
// StateUnknown skips the last check.
func (p *paymentTest) deliver(wantErr error, wantCharges int, wantState warifu.State) warifu.Result {
	p.Helper()
	result, err := p.client.Do(p.Context(), p.event, func(context.Context, warifu.Grant) (warifu.Completion, error) {
		p.charges++
		return p.receipt, p.chargeErr
	}, warifu.WithRecovery(recoveryDelay, p.lookup))
	if !errors.Is(err, wantErr) || warifu.IsRetryable(err) || p.charges != wantCharges {
		p.Fatalf("got %v and %d charges, want %v and %d", err, p.charges, wantErr, wantCharges)
	}
	if wantState != warifu.StateUnknown {
		if got := p.server.Lookup("pay", "a").State; got != wantState {
			p.Fatalf("the record is %s, want %s", got, wantState)
		}
	}
	return result
}

// WithRecovery asks the provider what became of an event in doubt. If the lookup finds the charge,
// its result is stored. Otherwise the handler runs again.
func TestRecoveryLookupResolvesDoubtWithoutChargingTwice(t *testing.T) {
	const completed, inDoubt = warifu.StateCompleted, warifu.StateInDoubt
	for name, test := range map[string]func(p *paymentTest){
		"found": func(p *paymentTest) {
			p.charges = 1
			for range 2 {
				if r := p.deliver(nil, 1, completed); !r.Accepted || !r.Replayed || r.Applied || string(r.Body) != "paid" || p.lookups != 1 {
					p.Errorf("result = %+v after %d lookups, want a replay of the receipt after 1", r, p.lookups)
				}
			}
		},
		"found a rejection": func(p *paymentTest) {
			p.charges, p.receipt.Outcome = 1, warifu.Rejected
			p.deliver(warifu.ErrRejected, 1, completed)
		},
		"found a large result": func(p *paymentTest) {
			p.charges, p.receipt.Body = 1, make([]byte, 300<<10)
			if r := p.deliver(nil, 1, completed); r.Omitted != warifu.TooLarge {
				p.Errorf("omitted = %s, want TooLarge", r.Omitted)
			}
		},
		"found an invalid result": func(p *paymentTest) {
			p.charges, p.receipt.ContentType = 1, "\n"
			p.deliver(nil, 1, completed)
		},
		"found an undefined outcome": func(p *paymentTest) {
			p.charges, p.receipt.Outcome = 1, 9
			p.deliver(warifu.ErrInDoubt, 1, inDoubt)
		},
		"a failed lookup changes nothing": func(p *paymentTest) {
			p.lookupErr = warifu.Retryable(errProvider)
			p.deliver(warifu.ErrInDoubt, 0, inDoubt)
			if p.lookupErr = nil; p.server.Lookup("pay", "a").Fence != p.first.Fence {
				p.Error("the fence changed")
			}
			p.deliver(nil, 1, completed)
		},
		"a failed rerun waits for the delay": func(p *paymentTest) {
			p.chargeErr = errProvider
			p.deliver(errProvider, 1, warifu.StateInProgress)
			p.server.Clock.Advance(recoveryLease + recoveryDelay - time.Microsecond)
			p.deliver(warifu.ErrInProgress, 1, inDoubt)
			if c, err := p.client.Claim(p.Context(), p.event); c.Decision != warifu.InDoubt {
				p.Errorf("a claim without recovery got %s, %v; want InDoubt", c.Decision, err)
			}
			p.server.Clock.Advance(time.Microsecond)
			p.deliver(nil, 1, completed)
		},
		"another successor finishes": func(p *paymentTest) {
			p.duringLookup = func() { p.deliver(nil, 1, completed) }
			p.deliver(nil, 1, completed)
		},
		"another successor charges and dies": func(p *paymentTest) {
			p.chargeErr, p.duringLookup = errProvider, func() {
				p.deliver(errProvider, 1, warifu.StateInProgress)
				p.server.Clock.Advance(time.Hour)
			}
			p.deliver(warifu.ErrInDoubt, 1, inDoubt)
			p.deliver(nil, 1, completed)
		},
		"a late completion wins": func(p *paymentTest) {
			p.duringLookup = func() { _ = p.client.Complete(p.Context(), p.first, p.receipt) }
			p.deliver(nil, 0, completed)
		},
		"an operator resolves": func(p *paymentTest) {
			p.duringLookup = func() { p.server.ResolveDone("pay", "a", p.receipt) }
			p.deliver(nil, 0, completed)
		},
		"an operator overlooks the charge": func(p *paymentTest) {
			p.charges, p.duringLookup = 1, func() { p.server.ResolveRetry("pay", "a") }
			p.deliver(nil, 1, completed)
		},
		"lost grant": func(p *paymentTest) {
			p.duringLookup = func() { p.server.LoseReplies(1, warifutest.CallClaim) } // the reply that grants the rerun
			p.deliver(nil, 1, completed)
		},
		"lost confirmation": func(p *paymentTest) {
			p.charges, p.duringLookup = 1, func() { p.server.LoseReplies(1, warifutest.CallClaim) } // the reply that confirms the found result
			p.deliver(nil, 1, completed)
		},
		"AttemptsMax stops runs but not results": func(p *paymentTest) {
			// Two more attempts without an outcome reach the limit of 3.
			for range 2 {
				_, _ = p.client.Claim(p.Context(), p.event, warifu.WithRecovery(0, p.lookup))
				p.server.Clock.Advance(time.Hour)
			}
			p.deliver(warifu.ErrInDoubt, 0, inDoubt)
			p.charges = 1
			p.deliver(nil, 1, completed)
		},
		"mismatch": func(p *paymentTest) {
			p.event.Digests = []warifu.Digest{digest.Raw([]byte("other"))}
			p.deliver(warifu.ErrMismatch, 0, inDoubt)
		},
		"never fails open": func(p *paymentTest) {
			p.duringLookup = func() { p.server.StoreOutage() }
			p.deliver(warifu.ErrUnavailable, 0, warifu.StateUnknown)
		},
		"the server offers no recovery": func(p *paymentTest) {
			c, err := p.client.Claim(p.Context(), p.event, warifu.WithRecovery(0, p.lookup), warifu.WithAttemptID(p.first.AttemptID))
			if c.Decision != warifu.InDoubt || p.lookups != 0 {
				p.Errorf("Claim = %s, %v after %d lookups; want InDoubt without a lookup", c.Decision, err, p.lookups)
			}
		},
		"needs HOLD": func(p *paymentTest) {
			p.event.Consumer = "undeclared"
			p.deliver(warifu.ErrInvalid, 0, inDoubt)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := &paymentTest{T: t, server: warifutest.NewServer(t), receipt: warifu.Completion{Body: []byte("paid")}}
				p.server.Consumer("pay", warifutest.Policy{Hold: true, FailOpen: true, AcceptHoldFailOpen: true, AttemptsMax: 3, Lease: recoveryLease})
				p.client, p.event = p.server.Client(), warifu.Event{Consumer: "pay", ID: "a", Digests: []warifu.Digest{digest.Raw(nil)}}
				first, err := p.server.Client().Claim(t.Context(), p.event)
				if err != nil {
					t.Fatal(err)
				}
				p.first = first.Grant
				p.server.Clock.Advance(recoveryLease + recoveryDelay)
				test(p)
			})
		})
	}
}
