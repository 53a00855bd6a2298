package console

import (
	"cmp"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/storage/registry"
)

// SignOn configures OpenID Connect sign-on. The provider reports a user's groups. The user gets the
// permissions of their bindings in the registry, and of the API key that Grants names.
type SignOn struct {
	// Issuer is the provider's URL, and must use HTTPS or localhost. ClientID and ClientSecret are
	// the console's OAuth credentials. All three are required.
	Issuer, ClientID, ClientSecret string
	// URL is the server's public origin, to which the provider redirects. It is required, and must
	// use HTTPS or localhost.
	URL string
	// Claim names the claim that lists the groups, in the ID token or else at the userinfo endpoint.
	// It may be a path, such as "realm_access.roles". The default is "groups".
	Claim string
	// Scopes are requested in addition to "openid". If it is nil, the console requests email and
	// profile, and also groups and offline_access where the provider takes them.
	Scopes []string
	// Grants maps groups to API keys. The first entry that matches one of the user's groups applies.
	// After a rotation, it stands for the new key.
	Grants []Grant
}

// Grant gives a group's members the permissions of an API key. It is unrelated to a claim's grant.
type Grant struct{ Group, KeyID string }

const (
	claimGroups = "groups"
	// groupMax bounds a group name in bytes, because sessions store it.
	groupMax = registry.GroupBytesMax
)

// signOn is a validated SignOn with its runtime state.
type signOn struct {
	SignOn
	base                string
	states, credentials sealer
	provider            provider
	// failures counts, by client address, failed exchanges of an OAuth authorization code.
	failures *interceptor.Throttle
}

// Validate returns the first error in the configuration.
func (s *SignOn) Validate() error {
	if s.ClientID == "" || s.ClientSecret == "" {
		return errors.New("sign-on: a client ID and a client secret are required")
	}
	for _, g := range s.Grants {
		if g.Group == "" || len(g.Group) > groupMax || !registry.IsKeyID(g.KeyID) {
			return fmt.Errorf("sign-on: invalid group name %q or key ID %q", g.Group, g.KeyID)
		}
	}
	if _, err := parseSecureURL(s.Issuer); err != nil {
		return fmt.Errorf("sign-on: the issuer %w", err)
	}
	if u, err := parseSecureURL(s.URL); err != nil || strings.Trim(u.Path, "/") != "" {
		return fmt.Errorf("sign-on: the public URL %q must be https://HOST with no path, or an http URL on localhost", s.URL)
	}
	return nil
}

// parseSecureURL accepts an HTTPS URL, or an HTTP URL on localhost.
func parseSecureURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" || u.Scheme != "https" && (u.Scheme != "http" || !isLoopback(u)) {
		return nil, fmt.Errorf("%q must be an https URL, or an http URL on localhost", text)
	}
	return u, nil
}

func newSignOn(cfg *SignOn, base string) (*signOn, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	s := &signOn{SignOn: *cfg, base: base, failures: interceptor.NewThrottle(0)}
	s.URL = strings.TrimSuffix(s.URL, "/")
	s.Claim = cmp.Or(s.Claim, claimGroups)
	var err error
	if s.states, err = newSealer(s.ClientSecret, sealsState); err != nil {
		return nil, fmt.Errorf("sign-on: %w", err)
	}
	if s.credentials, err = newSealer(s.ClientSecret, sealsCredentials); err != nil {
		return nil, fmt.Errorf("sign-on: %w", err)
	}
	s.provider = newProvider(&s.SignOn, s.URL+base+"oidc/callback")
	return s, nil
}

// secret derives the key that authenticates the tokens of a session without an API key. It changes
// with the provider, whose group names would mean something else.
func (s *signOn) secret(keyID, purpose string) ([]byte, bool) {
	secret, err := hkdf.Key(sha256.New, []byte(s.ClientSecret), []byte(s.Issuer), purpose+" "+keyID, sha256.Size)
	return secret, err == nil // HKDF fails only for much longer outputs
}
