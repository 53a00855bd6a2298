package idemhttp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/observe"
	"github.com/warifu/warifu/sdk/go/shared/cors"
)

// Middleware makes handlers idempotent. It can wrap any number of handlers, and is safe
// for concurrent use.
type Middleware struct {
	cfg                Config
	backend            *inFlightGuard
	webhook            *webhookEndpoint // nil without Config.Webhook
	allow, deny        []string
	expose             []string
	cors               *cors.Cache
	opts               []warifu.ClaimOption
	defaultFingerprint bool
	observing          bool
	errorLog           *slog.Logger // for setup errors and panics
}

// New returns a Middleware, or an error that lists every invalid setting in c.
func New(c Config) (*Middleware, error) {
	if c.Webhook != nil && !c.Key.unset() {
		return nil, errors.New("idemhttp: Webhook cannot be combined with Key")
	}
	m := &Middleware{errorLog: cmp.Or(c.Logger, slog.Default())}
	m.defaultFingerprint = c.Fingerprint.unset() && (c.Webhook == nil || c.Webhook.unverified)
	c.setDefaults()
	if err := c.validate(); err != nil {
		return nil, fmt.Errorf("idemhttp: %w", err)
	}
	m.backend, m.cors = newInFlightGuard(c.Backend, c.Wait), cors.NewCache(corsEntriesMax)
	m.observing = observe.On(c.Backend)
	m.cfg, m.expose = c, []string{c.ReplayedHeader, headerExpires, headerOmitted, headerKey, "Retry-After", "Link", headerEventID}
	for _, name := range c.AllowHeaders {
		m.allow = append(m.allow, http.CanonicalHeaderKey(name))
	}
	for _, name := range slices.Concat(c.DenyHeaders, m.expose[:3], []string{headerEventID}) {
		m.deny = append(m.deny, http.CanonicalHeaderKey(name))
	}
	if c.Webhook != nil {
		m.webhook = newWebhookEndpoint(&m.cfg, m.errorLog)
	}
	if c.Wait > 0 {
		m.opts = append(m.opts, warifu.WithWait(c.Wait))
	}
	m.opts = append(m.opts, c.Recoveries...)
	if c.Lease > 0 {
		m.opts = append(m.opts, warifu.WithLease(c.Lease))
	}
	return m, nil
}

// Wrap returns a handler that runs the given handler once per idempotency key, and replays the
// stored response to retries.
func (m *Middleware) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !slices.Contains(m.cfg.Methods, r.Method) {
			m.passThrough(next, w, r)
			return
		}
		x := &exchange{m: m, w: w, r: r, next: next}
		if m.webhook != nil {
			x.serveWebhook()
			return
		}
		if m.observing {
			x.serveObserved()
			return
		}
		if x.refusesRPC() {
			return
		}
		if p, err := x.identify(); p != nil {
			x.writeProblem(p, err, 0)
			return
		}
		if x.event.ID == "" || x.alreadyClaimed(x.event.ID) { // an optional key is missing, or the handler is wrapped twice
			x.serveNext(w, x.request(r.Context()))
			return
		}
		x.serve()
	})
}

// alreadyClaimed reports whether an outer Wrap has claimed this event for the same request. A
// second claim would be blocked by the request's own lease.
func (x *exchange) alreadyClaimed(eventID string) bool {
	for s := runStateOf(x.r.Context()); s != nil; s = s.outer {
		if s.grant.Consumer == x.m.cfg.Consumer && s.eventID == eventID {
			return true
		}
	}
	return false
}

// policyTimeout bounds how long a request waits for the consumer's policy to be fetched.
const policyTimeout = time.Second

// expiry returns the earliest expiry of a record that is created now, or zero if unknown.
func (m *Middleware) expiry(ctx context.Context) time.Time {
	backend, ok := m.cfg.Backend.(policySource)
	if !ok {
		return time.Time{}
	}
	ctx, cancel := context.WithTimeout(ctx, policyTimeout)
	defer cancel()
	p, err := backend.Policy(ctx, m.cfg.Consumer)
	if err != nil || p.Retention <= 0 {
		return time.Time{}
	}
	return m.cfg.Clock().Add(p.Retention)
}

func setExpires(h http.Header, at time.Time) {
	if !at.IsZero() {
		h.Set(headerExpires, at.UTC().Format(http.TimeFormat))
	}
}
