package warifutest

import (
	"slices"
	"time"

	"github.com/warifu/warifu/server/tenant"
)

// Policy is a consumer's policy. Zero values select the server's defaults: a 24 h
// window, a retention of twice the window, a 30 s lease, a new grant after lease
// expiry, and failing closed.
type Policy struct {
	// Hold puts an event in doubt when its lease expires.
	Hold bool
	// FailOpen makes claims return Unprotected during an outage.
	FailOpen bool
	// AcceptHoldFailOpen allows Hold together with FailOpen. That is otherwise rejected, because
	// Hold exists to prevent a second run, which FailOpen permits.
	AcceptHoldFailOpen bool
	// AttemptsMax is the number of attempts after which an expired lease puts the event in doubt.
	AttemptsMax uint32
	// Window is how long the event source may redeliver an event. Retention is how
	// long the server keeps records.
	Window, Retention time.Duration
	// Sliding measures Retention from the most recent duplicate.
	Sliding bool
	// Lease is the default lease. LeaseMax is the longest lease a claim may request.
	// HoldMax limits a grant's total duration with extensions.
	Lease, LeaseMax, HoldMax time.Duration
	// ResultBytesMax is the size limit for a stored body.
	ResultBytesMax int
	// DigestRequired rejects claims without a digest.
	DigestRequired bool
	// AcceptNoCommonScheme treats a claim's digests as matching the stored ones if they share no
	// hashing scheme. By default that is a mismatch.
	AcceptNoCommonScheme bool
	// EventTimeRequired rejects claims without an event time.
	EventTimeRequired bool
	// GrantTooOld grants an event whose record may have expired instead of returning TooOld.
	GrantTooOld bool
	// Labels are the consumer's labels, as in the PutConsumer API.
	Labels []string
}

func (p *Policy) config(name string) tenant.ConsumerConfig {
	c := tenant.ConsumerConfig{
		Name: name, Window: p.Window, Retention: p.Retention, LeaseDefault: p.Lease, LeaseMax: p.LeaseMax, HoldMax: p.HoldMax,
		Hold: p.Hold, AttemptsMax: p.AttemptsMax, ResultBytesMax: p.ResultBytesMax, DigestRequired: p.DigestRequired,
		AcceptHoldFailOpen: p.AcceptHoldFailOpen, AcceptNoCommonScheme: p.AcceptNoCommonScheme, Sliding: p.Sliding,
		GrantTooOld: p.GrantTooOld, EventTimeRequired: p.EventTimeRequired, Labels: p.Labels,
	}
	if p.FailOpen {
		c.OnUnavailable = tenant.FailOpen
	}
	return c
}

// Consumer declares a consumer or replaces its policy. The policy applies to events
// that are first claimed after this call.
func (s *Server) Consumer(name string, p Policy) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(s.mu.config.Consumers), func(c tenant.ConsumerConfig) bool { return c.Name == name })
	others = append(others, p.config(name))
	s.mu.config.Consumers = others
	s.dir.Swap(s.table())
}

func (s *Server) table() *tenant.Table {
	s.t.Helper()
	table, err := tenant.NewTable([]tenant.Config{s.mu.config})
	if err != nil {
		s.t.Fatalf("warifutest: %v", err)
	}
	return table
}
