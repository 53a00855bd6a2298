package console

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
)

const (
	// providerTimeout limits each request to the provider, including those for its signing keys.
	providerTimeout = 10 * time.Second
	// discoveryBackoff is the delay after a failed discovery request.
	discoveryBackoff = 5 * time.Second
	// exchangesMax limits how many authorization codes are exchanged for tokens at once.
	exchangesMax     = 16
	responseBytesMax = 1 << 20
	// personMax limits a user's name, in bytes. The name is the ID token's subject, at most 255
	// bytes (OpenID Connect Core 1.0, section 2), or an email address, at most 254 (RFC 5321,
	// section 4.5.3.1.3).
	personMax = 255
)

// provider is the client of the OpenID Connect provider. It caches the discovery document.
type provider struct {
	cfg       *SignOn
	http      *http.Client
	callback  string
	exchanges chan struct{}

	discoveryLock chan struct{} // guards the fields below; a channel so that waiting can time out
	discovered    *oidc.Provider
	failedAt      time.Time
}

func newProvider(cfg *SignOn, callback string) provider {
	return provider{
		cfg: cfg, callback: callback, http: &http.Client{Timeout: providerTimeout, Transport: limitedTransport{http.DefaultTransport}},
		exchanges: make(chan struct{}, exchangesMax), discoveryLock: make(chan struct{}, 1),
	}
}

// limitedTransport bounds response bodies, which the OIDC library reads in full.
type limitedTransport struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (l limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(r)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, responseBytesMax)
	}
	return resp, err
}

var errDiscoveryBackoff = errors.New("a recent request failed; waiting before retrying")

// client returns the OAuth configuration for the provider's endpoints.
func (p *provider) client(ctx context.Context, now time.Time) (*oauth2.Config, *oidc.Provider, error) {
	found, err := p.discover(ctx, now)
	if err != nil {
		return nil, nil, fmt.Errorf("discover the sign-on provider: %w", err)
	}
	return &oauth2.Config{
		ClientID: p.cfg.ClientID, ClientSecret: p.cfg.ClientSecret, Endpoint: found.Endpoint(), RedirectURL: p.callback,
		Scopes: append([]string{oidc.ScopeOpenID}, p.cfg.Scopes...),
	}, found, nil
}

// discover fetches the discovery document. Concurrent callers share one request.
func (p *provider) discover(ctx context.Context, now time.Time) (*oidc.Provider, error) {
	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	select {
	case p.discoveryLock <- struct{}{}:
		defer func() { <-p.discoveryLock }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if p.discovered != nil {
		return p.discovered, nil
	}
	if now.Sub(p.failedAt).Abs() < discoveryBackoff {
		return nil, errDiscoveryBackoff
	}
	// Other callers wait for this request, so this caller's cancellation must not end it.
	found, err := oidc.NewProvider(oidc.ClientContext(context.WithoutCancel(ctx), p.http), p.cfg.Issuer)
	if err != nil {
		p.failedAt = now
		return nil, err
	}
	p.discovered = found
	return found, nil
}

type oidcUser struct {
	person string
	groups []string
}

// identify exchanges an authorization code for an ID token, and verifies the token.
func (p *provider) identify(ctx context.Context, code string, signOn signOnState, clock func() time.Time) (user oidcUser, err error) {
	client, found, err := p.client(ctx, clock())
	if err != nil {
		return user, err
	}
	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	select {
	case p.exchanges <- struct{}{}:
		defer func() { <-p.exchanges }()
	case <-ctx.Done():
		return user, fmt.Errorf("wait for other sign-ons: %w", context.Cause(ctx))
	}
	resp, err := client.Exchange(oidc.ClientContext(ctx, p.http), code, oauth2.VerifierOption(signOn.Verifier))
	if err != nil {
		return user, fmt.Errorf("exchange the code: %w", err)
	}
	raw, ok := resp.Extra("id_token").(string)
	if !ok {
		return user, errors.New("the provider's response has no ID token")
	}
	id, err := found.Verifier(&oidc.Config{ClientID: p.cfg.ClientID, Now: clock}).Verify(ctx, raw)
	if err != nil {
		return user, fmt.Errorf("verify the ID token: %w", err)
	}
	if subtle.ConstantTimeCompare([]byte(id.Nonce), []byte(signOn.Nonce)) != 1 {
		return user, errors.New("the ID token belongs to a different sign-on")
	}
	var claims map[string]any
	if err := id.Claims(&claims); err != nil {
		return user, fmt.Errorf("read the ID token: %w", err)
	}
	user.groups = groupsOf(claims[p.cfg.Claim])
	user.person, err = personOf(claims, id.Subject)
	return user, err
}

// personOf names the user for the audit log: by verified email address, or else by subject.
func personOf(claims map[string]any, subject string) (string, error) {
	name := subject
	if email, _ := claims["email"].(string); email != "" && claims["email_verified"] == true {
		name = email
	}
	if name == "" || len(name) > personMax || strings.ContainsFunc(name, func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) }) {
		return "", fmt.Errorf("%.300q is not a valid user name for the audit log", name)
	}
	return name, nil
}

func groupsOf(claim any) (groups []string) {
	switch x := claim.(type) {
	case string:
		return []string{x}
	case []any:
		for _, g := range x {
			if name, ok := g.(string); ok {
				groups = append(groups, name)
			}
		}
	}
	return groups
}
