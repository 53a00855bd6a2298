package console

import (
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/storage/registry"
)

// SignOn is OpenID Connect: a provider says who somebody is and which groups they are
// in, and a group has the rights of a key. Nothing is granted that no key has, and
// revoking the key, or taking the group's grant away, ends the sessions of all who came
// by it.
type SignOn struct {
	// Issuer is the provider's address, ClientID and ClientSecret what it knows the console
	// by. Required; the address is https, or this machine.
	Issuer, ClientID, ClientSecret string
	// URL is the server's as browsers see it, without a path: where the provider sends
	// them back to. Required; https, or this machine.
	URL string
	// Claim of the ID token has the groups; "groups" when empty.
	Claim string
	// Scopes are asked for besides "openid"; email, profile and groups when nil. Some
	// providers refuse a scope that they do not know.
	Scopes []string
	// Grants are looked through in their order, and the first one whose group somebody is
	// in holds. At least one.
	Grants []Grant
}

// Grant gives a group the rights of a key.
type Grant struct{ Group, KeyID string }

const (
	// stateCookie ties a sign-on to the browser that began it: it has to come along from
	// the provider's site, so it is Lax.
	stateCookie = "__Host-warifu-sign-on"
	claimGroups = "groups"
	// groupMax bounds the name of a group, in bytes: sessions keep it.
	groupMax = 512
)

// signOn is a SignOn with what it remembers.
type signOn struct {
	SignOn
	base     string
	sealer   sealer
	provider provider
	// failures counts sign-ons that the provider did not bear out, by address.
	failures *interceptor.Throttle
}

// Validate says what is wrong with it; nil: nothing.
func (s *SignOn) Validate() error {
	if s.ClientID == "" || s.ClientSecret == "" || len(s.Grants) == 0 {
		return errors.New("sign-on: a client ID, a client secret and at least one group with a key are required")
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

// parseSecureURL reads one whose answers can be trusted.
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
	if s.Claim == "" {
		s.Claim = claimGroups
	}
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

// grants reports whether a session is still one that may be: who signed on keeps the
// key's rights as long as their group has them.
func (s *signOn) grants(h *sessionRecord) bool {
	if h.Group == "" && h.Person == "" {
		return true
	}
	return s != nil && slices.Contains(s.Grants, Grant{h.Group, h.KeyID})
}

// startSignOn sends a browser to the provider.
func (c *Console) startSignOn(w http.ResponseWriter, r *http.Request) {
	client, _, err := c.signOn.provider.client(r.Context(), c.Clock())
	if err != nil {
		c.Logger.Warn("console: the sign-on provider is unavailable", "cause", err)
		c.signOnFailed(w, http.StatusBadGateway, "the sign-on provider is unavailable; try again, or sign in with an API key")
		return
	}
	// The browser does not bring the session's cookie along from the provider's site.
	p := newSignOnState(c.Clock(), c.existingSessionName(r))
	sealed, err := c.signOn.sealer.seal(p)
	if err != nil {
		c.Logger.Error("console: cannot start sign-on", "cause", err)
		c.signOnFailed(w, http.StatusInternalServerError, "cannot start the sign-on; sign in with an API key and notify your administrator")
		return
	}
	http.SetCookie(w, &http.Cookie{
		Name: stateCookie, Value: sealed, Path: "/", Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode, MaxAge: int(signOnTimeout / time.Second),
	})
	w.Header().Set("Cache-Control", "no-store")
	http.Redirect(w, r, client.AuthCodeURL(p.State, oidc.Nonce(p.Nonce), oauth2.S256ChallengeOption(p.Verifier)), http.StatusFound)
}

// endSignOn takes a browser back, with what the provider says of who it is.
func (c *Console) endSignOn(w http.ResponseWriter, r *http.Request) {
	cookie := ""
	if x, err := r.Cookie(stateCookie); err == nil {
		cookie = x.Value
	}
	http.SetCookie(w, &http.Cookie{Name: stateCookie, Path: "/", Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode, MaxAge: -1})
	q, now := r.URL.Query(), c.Clock()
	p, err := c.signOn.sealer.open(cookie, now)
	switch {
	case err != nil || subtle.ConstantTimeCompare([]byte(p.State), []byte(q.Get("state"))) != 1:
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
	user, err := c.signOn.provider.identify(r.Context(), q.Get("code"), p, c.Clock)
	if err != nil {
		c.signOn.failures.Failed(r.RemoteAddr, now)
		c.Logger.Warn("console: sign-on failed", "cause", err)
		c.signOnFailed(w, http.StatusForbidden, "the sign-on provider did not confirm your identity; try again, and contact your administrator if it keeps failing")
		return
	}
	c.admit(w, r, user, p.Before)
}

// admit makes a session of whom the provider knows, if a group of theirs has a key.
func (c *Console) admit(w http.ResponseWriter, r *http.Request, user oidcUser, previous string) {
	h, ok := c.grant(user)
	if !ok {
		c.Logger.Info("console: none of the user's groups has a usable API key", "person", user.person)
		c.signOnFailed(w, http.StatusForbidden, "none of your groups has access to this console; contact your administrator")
		return
	}
	switch _, err := c.startSession(w, r, h, previous); {
	case errors.Is(err, errTooManySignIns):
		c.signOnFailed(w, http.StatusTooManyRequests, "you signed in too many times within a minute; try again in a minute")
	case err != nil:
		c.Logger.Warn("console: cannot save session", "cause", err)
		c.signOnFailed(w, http.StatusServiceUnavailable, "cannot save your session because the store is unavailable; try again in a minute")
	default:
		w.Header().Set("Cache-Control", "no-store")
		http.Redirect(w, r, c.base, http.StatusFound)
	}
}

// grant is the session of the first of somebody's groups whose key is let in.
func (c *Console) grant(user oidcUser) (h sessionRecord, ok bool) {
	for _, g := range c.signOn.Grants {
		if !slices.Contains(user.groups, g.Group) {
			continue
		}
		key, ok := c.Directory.Current(g.KeyID, c.Clock())
		if !ok || roleOf(key.Scopes) == "" {
			c.Logger.Warn("console: a group's API key is invalid or lacks a scope that the console requires", "group", g.Group, "key", g.KeyID)
			continue
		}
		return sessionRecord{KeyID: g.KeyID, Group: g.Group, Person: user.person}, true
	}
	return h, false
}

// signOnFailed says so on a page without anything else.
func (c *Console) signOnFailed(w http.ResponseWriter, status int, why string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = fmt.Fprintln(w, why+"\n\n"+c.base) // whoever asked may be gone
}
