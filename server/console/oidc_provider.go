package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
)

const (
	// providerTimeout limits each request to the provider, including those for its signing keys.
	providerTimeout = 10 * time.Second
	// discoveryBackoff is the delay after a failed discovery request.
	discoveryBackoff = 5 * time.Second
	// exchangesMax limits how many users the provider is asked about at once.
	exchangesMax     = 16
	responseBytesMax = 1 << 20
)

// provider is the client of the OpenID Connect provider. It caches the discovery document.
type provider struct {
	cfg       *SignOn
	http      *http.Client
	callback  string
	exchanges chan struct{}

	discoveryLock chan struct{} // guards the fields below; a channel so that waiting can time out
	discovered    *discovery
	failedAt      time.Time
}

// discovery is what follows from the provider's discovery document.
type discovery struct {
	*oidc.Provider
	// client is shared, because it remembers how the provider takes the client secret.
	client  *oauth2.Config
	dialect dialect
	// scopes has the scope parameters to try, best first.
	scopes []string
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

var errDiscoveryBackoff = errors.New("discover the sign-on provider: a recent request failed; waiting before retrying")

// discover fetches the discovery document. Concurrent callers share one request.
func (p *provider) discover(ctx context.Context, now time.Time) (*discovery, error) {
	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	select {
	case p.discoveryLock <- struct{}{}:
		defer func() { <-p.discoveryLock }()
	case <-ctx.Done():
		return nil, fmt.Errorf("discover the sign-on provider: %w", context.Cause(ctx))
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
		return nil, fmt.Errorf("discover the sign-on provider: %w", err)
	}
	var document struct {
		Scopes []string `json:"scopes_supported"`
	}
	_ = found.Claims(&document) // a list of another type counts as none
	d := dialectOf(found.Endpoint().AuthURL)
	p.discovered = &discovery{
		Provider: found, dialect: d, scopes: d.scopeChoices(p.cfg.Scopes, document.Scopes),
		client: &oauth2.Config{ClientID: p.cfg.ClientID, ClientSecret: p.cfg.ClientSecret, Endpoint: found.Endpoint(), RedirectURL: p.callback},
	}
	return p.discovered, nil
}

// authURL returns where a browser starts the sign-on.
func (d *discovery) authURL(state *signOnState) string {
	scope := d.scopes[min(state.Refusals, len(d.scopes)-1)]
	options := append(d.dialect.authOptions(), oauth2.SetAuthURLParam("scope", scope), oidc.Nonce(state.Nonce), oauth2.S256ChallengeOption(state.Verifier))
	return d.client.AuthCodeURL(state.State, options...)
}

// loggable keeps the quoted parts of a provider's error, such as an OAuth error code or an issuer.
// The server's log removes them from errors, where they could be event IDs.
func loggable(err error) string { return strings.ReplaceAll(err.Error(), `"`, "'") }

// ask runs the requests about one user, within one timeout.
func (p *provider) ask(ctx context.Context, now time.Time, requests func(context.Context, *discovery) error) error {
	found, err := p.discover(ctx, now)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	select {
	case p.exchanges <- struct{}{}:
		defer func() { <-p.exchanges }()
	case <-ctx.Done():
		return fmt.Errorf("wait for other sign-ons: %w", context.Cause(ctx))
	}
	return requests(oidc.ClientContext(ctx, p.http), found)
}
