package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/warifu/warifu/server/internal/session"
)

const (
	// deepLinkBytesMax keeps stateCookie within the 4,096 bytes that browsers accept.
	deepLinkBytesMax = 2400
	// otherLinkBytesMax keeps all stateCookies within the 8 KiB that nginx allows a header.
	otherLinkBytesMax = 600
	// loggedGroupsMax bounds the groups in the log entry of a refused user.
	loggedGroupsMax = 20
)

// startSignOn sends a browser to the provider.
func (c *Console) startSignOn(w http.ResponseWriter, r *http.Request) {
	// Remember the browser's current session, so that the callback can replace it. The redirect
	// from the provider will not include the session cookie, which is SameSite=Strict.
	state := newSignOnState(c.Clock(), c.existingSessionName(r))
	state.Next = deepLink(r.URL.Query().Get("next"))
	state.Confirm = r.URL.Query().Has("confirm")
	cookie := c.signOn.states.freeCookie(r, state.Began)
	if cookie != stateCookie && len(state.Next) > otherLinkBytesMax {
		state.Next = ""
	}
	c.redirectToProvider(w, r, cookie, &state)
}

func (c *Console) redirectToProvider(w http.ResponseWriter, r *http.Request, cookie string, state *signOnState) {
	found, err := c.signOn.provider.discover(r.Context(), c.Clock())
	if err != nil {
		c.Logger.Warn("console: the sign-on provider is unavailable", "cause", loggable(err))
		c.signOnFailed(w, http.StatusBadGateway, "the sign-on provider is unavailable; try again, or sign in with an API key")
		return
	}
	sealed, err := c.signOn.states.seal(*state)
	if err != nil {
		c.Logger.Error("console: cannot start sign-on", "cause", err)
		c.signOnFailed(w, http.StatusInternalServerError, "cannot start the sign-on; sign in with an API key and notify your administrator")
		return
	}
	setStateCookie(w, cookie, sealed, int(signOnTimeout/time.Second))
	redirect(w, r, found.authURL(state))
}

// endSignOn handles the provider's callback.
func (c *Console) endSignOn(w http.ResponseWriter, r *http.Request) {
	q, now := r.URL.Query(), c.Clock()
	cookie, state, ok := c.signOn.states.find(r, q.Get("state"), now)
	if !ok {
		c.signOnFailed(w, http.StatusForbidden, "this sign-on expired or was started in another browser; sign in again")
		return
	}
	if q.Get("error") == "invalid_scope" && c.hasFewerScopes(r.Context(), &state) {
		state.Refusals++
		c.redirectToProvider(w, r, cookie, &state)
		return
	}
	setStateCookie(w, cookie, "", -1)
	switch {
	case q.Has("error"):
		c.Logger.Warn("console: the sign-on provider rejected the sign-on", "error", q.Get("error"), "description", q.Get("error_description"))
		c.signOnFailed(w, http.StatusForbidden, "the sign-on provider rejected the sign-on; try again, and contact your administrator if it keeps failing")
		return
	case c.signOn.failures.Spent(r.RemoteAddr, now):
		c.signOnFailed(w, http.StatusTooManyRequests, "too many failed sign-ons from this address; try again in a minute")
		return
	}
	user, cred, err := c.signOn.provider.identify(r.Context(), q.Get("code"), &state, c.Clock)
	if err != nil {
		c.signOn.failures.Failed(r.RemoteAddr, now)
		c.Logger.Warn("console: sign-on failed", "cause", loggable(err))
		c.signOnFailed(w, http.StatusForbidden, "the sign-on provider did not confirm your identity; try again, and contact your administrator if it keeps failing")
		return
	}
	c.admit(w, r, &user, cred, &state)
}

// hasFewerScopes reports whether a choice of scopes is left after the one that was refused.
func (c *Console) hasFewerScopes(ctx context.Context, state *signOnState) bool {
	found, err := c.signOn.provider.discover(ctx, c.Clock())
	return err == nil && state.Refusals+1 < len(found.scopes)
}

// admit gives the browser a session if one of the user's groups has a binding or maps to a usable key.
func (c *Console) admit(w http.ResponseWriter, r *http.Request, user *oidcUser, cred credential, state *signOnState) {
	record := sessionRecord{Owner: c.newOwner(r.Context(), user)}
	if a := c.accessOf(&record, c.Clock()); a.none() {
		c.Logger.Info("console: none of the user's groups has a binding or a usable API key",
			"person", record.Label(), "verified_address", user.verified, "groups", user.groups[:min(len(user.groups), loggedGroupsMax)])
		c.signOnFailed(w, http.StatusForbidden, user.refusal(c.signOn.Claim))
		return
	}
	s, err := c.confirmSession(r.Context(), &record.Owner, state)
	if errors.Is(err, errSessionEnded) {
		s, err = c.startSession(w, r, &record.Owner, state.Before)
	}
	switch {
	case errors.Is(err, errTooManySignIns):
		c.signOnFailed(w, http.StatusTooManyRequests, "you signed in too many times within a minute; try again in a minute")
		return
	case err != nil:
		c.Logger.Warn("console: cannot save session", "cause", err)
		c.signOnFailed(w, http.StatusServiceUnavailable, "cannot save your session because the store is unavailable; try again in a minute")
		return
	}
	if cred.Refresh == "" {
		c.Logger.Warn("console: the sign-on provider issued no refresh token, so checking this user's groups will reload the page; " +
			"allow refresh tokens at the provider, and add offline_access if oidc_scopes is set")
	}
	if err := c.saveCredential(r.Context(), s.name, cred); err != nil { // the browser can confirm the groups instead
		c.Logger.Warn("console: cannot save the sign-on provider's token", "cause", err)
	}
	redirect(w, r, c.base+state.Next)
}

// confirmSession updates the session that the sign-on was to confirm. A new session would restart
// the timeouts, and so keep an unattended tab signed in. It returns errSessionEnded if this person
// has no such session.
func (c *Console) confirmSession(ctx context.Context, owner *session.Owner, state *signOnState) (cachedSession, error) {
	if !state.Confirm || state.Before == "" {
		return cachedSession{}, errSessionEnded
	}
	now := c.Clock()
	s, err := c.sessions.update(ctx, state.Before, now, func(s *cachedSession) {
		if s.Person == owner.Person {
			s.confirm(owner, s.storeTime(now))
		}
	})
	if err == nil && s.Person != owner.Person {
		return s, errSessionEnded
	}
	return s, err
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

func redirect(w http.ResponseWriter, r *http.Request, to string) {
	w.Header().Set("Cache-Control", "no-store")
	http.Redirect(w, r, to, http.StatusFound) //nolint:gosec // the provider's URL, or a page that deepLink has checked
}

func (c *Console) signOnFailed(w http.ResponseWriter, status int, message string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = fmt.Fprintln(w, message+"\n\n"+c.base) // the client may have disconnected
}
