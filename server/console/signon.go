package console

import (
	"cmp"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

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
	// Claim names the ID token claim that lists the groups. The default is "groups".
	Claim string
	// Scopes are requested in addition to "openid". Nil selects email, profile and groups. Some
	// providers reject unknown scopes.
	Scopes []string
	// Grants maps groups to API keys. The first entry that matches one of the user's groups applies.
	// After a rotation, it stands for the new key.
	Grants []Grant
}

// Grant gives a group's members the permissions of an API key. It is unrelated to a claim's grant.
type Grant struct{ Group, KeyID string }

const (
	// stateCookie ties a sign-on to the browser that started it. It is SameSite=Lax so that the
	// redirect from the provider includes it.
	stateCookie = "__Host-warifu-sign-on"
	claimGroups = "groups"
	// groupMax bounds a group name in bytes, because sessions store it.
	groupMax = registry.GroupBytesMax
	// deepLinkBytesMax keeps stateCookie within the 4,096 bytes that browsers accept.
	deepLinkBytesMax = 2400
)

// signOn is a validated SignOn with its runtime state.
type signOn struct {
	SignOn
	base     string
	sealer   sealer
	provider provider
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
	if s.Scopes == nil {
		s.Scopes = []string{"email", "profile", claimGroups}
	}
	var err error
	if s.sealer, err = newSealer(s.ClientSecret); err != nil {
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

// deepLink returns next if it is one of the app's pages with an optional query, relative to the
// console's path. Otherwise it returns "", the first page. It drops a query that is too long.
func deepLink(next string) string {
	page, query, _ := strings.Cut(next, "?")
	if !pagePath.MatchString(page) || strings.HasPrefix(page, "oidc/") || len(page) > deepLinkBytesMax {
		return ""
	}
	values, err := url.ParseQuery(query)
	if query = values.Encode(); err != nil || query == "" || len(page+query) > deepLinkBytesMax {
		return page
	}
	return page + "?" + query
}

var pagePath = regexp.MustCompile(`^([A-Za-z0-9_-]+/?)*$`)

// startSignOn sends a browser to the provider.
func (c *Console) startSignOn(w http.ResponseWriter, r *http.Request) {
	client, _, err := c.signOn.provider.client(r.Context(), c.Clock())
	if err != nil {
		c.Logger.Warn("console: the sign-on provider is unavailable", "cause", err)
		c.signOnFailed(w, http.StatusBadGateway, "the sign-on provider is unavailable; try again, or sign in with an API key")
		return
	}
	// Remember the browser's current session, so that the callback can replace it. The redirect
	// from the provider will not include the session cookie, which is SameSite=Strict.
	state := newSignOnState(c.Clock(), c.existingSessionName(r))
	state.Next = deepLink(r.URL.Query().Get("next"))
	sealed, err := c.signOn.sealer.seal(state)
	if err != nil {
		c.Logger.Error("console: cannot start sign-on", "cause", err)
		c.signOnFailed(w, http.StatusInternalServerError, "cannot start the sign-on; sign in with an API key and notify your administrator")
		return
	}
	http.SetCookie(w, &http.Cookie{
		Name: stateCookie, Value: sealed, Path: "/", Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode, MaxAge: int(signOnTimeout / time.Second),
	})
	w.Header().Set("Cache-Control", "no-store")
	http.Redirect(w, r, client.AuthCodeURL(state.State, oidc.Nonce(state.Nonce), oauth2.S256ChallengeOption(state.Verifier)), http.StatusFound)
}

// endSignOn handles the provider's callback.
func (c *Console) endSignOn(w http.ResponseWriter, r *http.Request) {
	cookie := ""
	if x, err := r.Cookie(stateCookie); err == nil {
		cookie = x.Value
	}
	http.SetCookie(w, &http.Cookie{Name: stateCookie, Path: "/", Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode, MaxAge: -1})
	q, now := r.URL.Query(), c.Clock()
	state, err := c.signOn.sealer.open(cookie, now)
	switch {
	case err != nil || subtle.ConstantTimeCompare([]byte(state.State), []byte(q.Get("state"))) != 1:
		c.signOnFailed(w, http.StatusForbidden, "this sign-on expired or was started in another browser; sign in again")
		return
	case q.Has("error"):
		c.Logger.Warn("console: the sign-on provider rejected the sign-on", "error", q.Get("error"), "description", q.Get("error_description"))
		c.signOnFailed(w, http.StatusForbidden, "the sign-on provider rejected the sign-on; try again, and contact your administrator if it keeps failing")
		return
	case c.signOn.failures.Spent(r.RemoteAddr, now):
		c.signOnFailed(w, http.StatusTooManyRequests, "too many failed sign-ons from this address; try again in a minute")
		return
	}
	user, err := c.signOn.provider.identify(r.Context(), q.Get("code"), state, c.Clock)
	if err != nil {
		c.signOn.failures.Failed(r.RemoteAddr, now)
		c.Logger.Warn("console: sign-on failed", "cause", err)
		c.signOnFailed(w, http.StatusForbidden, "the sign-on provider did not confirm your identity; try again, and contact your administrator if it keeps failing")
		return
	}
	c.admit(w, r, user, &state)
}

// admit starts a session if one of the user's groups has a binding or maps to a usable key.
func (c *Console) admit(w http.ResponseWriter, r *http.Request, user oidcUser, state *signOnState) {
	_ = c.CatchUp(r.Context()) // a binding may be new; if this fails, the cached ones apply
	record, ok := c.grant(user)
	if !ok {
		record = sessionRecord{KeyID: keylessID(user.person), Person: user.person}
	}
	record.Groups = c.Directory.Table().Groups(user.groups)
	if a := c.accessOf(&record, c.Clock()); a.none() {
		c.Logger.Info("console: none of the user's groups has a binding or a usable API key", "person", user.person)
		c.signOnFailed(w, http.StatusForbidden, "none of your groups has access to this console; contact your administrator")
		return
	}
	switch _, err := c.startSession(w, r, record, state.Before); {
	case errors.Is(err, errTooManySignIns):
		c.signOnFailed(w, http.StatusTooManyRequests, "you signed in too many times within a minute; try again in a minute")
	case err != nil:
		c.Logger.Warn("console: cannot save session", "cause", err)
		c.signOnFailed(w, http.StatusServiceUnavailable, "cannot save your session because the store is unavailable; try again in a minute")
	default:
		w.Header().Set("Cache-Control", "no-store")
		http.Redirect(w, r, c.base+state.Next, http.StatusFound)
	}
}

// grant returns a session record for the first matching grant whose key is usable.
func (c *Console) grant(user oidcUser) (record sessionRecord, ok bool) {
	for _, g := range c.signOn.Grants {
		if !slices.Contains(user.groups, g.Group) {
			continue
		}
		key, ok := c.Directory.Successor(g.KeyID, c.Clock())
		if !ok || roleOf(key.Scopes) == "" {
			c.Logger.Warn("console: a group's API key is invalid or lacks a scope that the console requires", "group", g.Group, "key", g.KeyID)
			continue
		}
		return sessionRecord{KeyID: key.KeyID, Group: g.Group, Person: user.person}, true
	}
	return record, false
}

func (c *Console) signOnFailed(w http.ResponseWriter, status int, message string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = fmt.Fprintln(w, message+"\n\n"+c.base) // the client may have disconnected
}
