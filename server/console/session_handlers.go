package console

import (
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/server/tenant"
)

const (
	// The __Host- prefix makes browsers accept the cookie only from this host, over TLS or on
	// localhost.
	cookieName = "__Host-warifu-session"
	// keyBytesMax bounds the body of a sign-in request.
	keyBytesMax = 4 << 10
	// The web app sets activeHeader if the user was active within the last minute.
	activeHeader = "Warifu-There"
	// confirmHeader, on a 401, tells the web app to send the browser through the sign-on provider.
	confirmHeader = "Warifu-Confirm-Sign-On"
)

// identity describes the signed-in user to the app. The fields about the API key are empty if the
// user has only memberships.
type identity struct {
	KeyID    string   `json:"keyId"`
	Person   string   `json:"person"`
	Name     string   `json:"name,omitempty"`
	Tenant   string   `json:"tenant"`
	Platform bool     `json:"platform"`
	Scopes   []string `json:"scopes"`
	// Prefix limits the user's API key to consumers whose names have this prefix.
	Prefix      string    `json:"consumerPrefix"`
	Role        string    `json:"role"`
	ExpiresAt   time.Time `json:"expiresAt"`
	IdleSeconds int       `json:"idleSeconds"`
	Version     string    `json:"version"`

	Memberships []membership `json:"memberships,omitempty"`
}

// membership is a tenant that group bindings open to the user.
type membership struct {
	Tenant string   `json:"tenant"`
	Scopes []string `json:"scopes"`
	Role   string   `json:"role"`
}

func (c *Console) serveSession(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	switch r.Method {
	case http.MethodGet:
		c.getSession(w, r)
	case http.MethodPost:
		c.signIn(w, r)
	case http.MethodDelete:
		c.signOut(w, r)
	default:
		w.Header().Set("Allow", "GET, POST, DELETE")
		writeError(w, http.StatusMethodNotAllowed, "method not allowed; use GET, POST or DELETE", "")
	}
}

// getSession returns the user's identity, and rotates the session token if it is old enough.
func (c *Console) getSession(w http.ResponseWriter, r *http.Request) {
	t, s, _, err := c.current(r)
	if err != nil {
		c.writeSessionError(w, err)
		return
	}
	next, err := c.sessions.rotate(r.Context(), &t, &s, c.Clock())
	switch {
	case errors.Is(err, errConflict): // a concurrent call rotated the token or signed out
	case err != nil: // the current token stays valid
		c.Logger.Warn("console: cannot rotate session token", "cause", err)
	case next != "":
		setCookie(w, next, 0)
	}
	c.writeIdentity(w, &s)
}

// signOut ends the browser's session, even if its token has been rotated out.
func (c *Console) signOut(w http.ResponseWriter, r *http.Request) {
	setCookie(w, "", -1)
	if t, ok := c.cookie(r); ok {
		if err := c.sessions.end(r.Context(), t.name); err != nil {
			c.Logger.Warn("console: cannot end session", "cause", err)
			writeError(w, http.StatusServiceUnavailable, "this browser is signed out, but the store is unavailable, so the session remains valid until its idle timeout", "unavailable")
			return
		}
	}
	w.WriteHeader(http.StatusNoContent)
}

func (c *Console) signIn(w http.ResponseWriter, r *http.Request) {
	key, err := readAPIKey(r)
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error(), "")
		return
	}
	now := c.Clock()
	user, ok := c.Directory.Authenticate(key, now)
	if !ok && c.Directory.MayBeNew(key, now) && c.CatchUp(r.Context()) == nil {
		user, ok = c.Directory.Authenticate(key, now)
	}
	switch {
	case !ok && !c.Throttle.Failed(r.RemoteAddr, now):
		w.Header().Set("Retry-After", "60")
		writeError(w, http.StatusTooManyRequests, "too many invalid API keys were sent from this address; correct the key and try again in a minute", "")
	case !ok:
		c.Logger.Info("console: sign-in with an invalid API key", "from", r.RemoteAddr)
		writeError(w, http.StatusUnauthorized, "this API key is not valid; it may be mistyped, revoked or expired", "")
	case roleOf(user.Scopes) == "":
		writeError(w, http.StatusForbidden, "the console requires an API key with the \"read\", \"admin:tenant\" or \"admin:platform\" scope", "")
	case !secure(r):
		writeError(w, http.StatusForbidden, "the session cookie requires HTTPS, except on localhost; open the console at an https URL", "")
	default:
		s, err := c.startSession(w, r, &session.Owner{KeyID: user.KeyID}, c.existingSessionName(r))
		if err != nil {
			c.writeSessionError(w, err)
			return
		}
		c.writeIdentity(w, &s)
	}
}

// startSession creates a session and sets its cookie. It also ends the browser's previous session,
// if the caller passes that session's name.
func (c *Console) startSession(w http.ResponseWriter, r *http.Request, owner *session.Owner, previous string) (cachedSession, error) {
	s, cookie, err := c.sessions.create(r.Context(), owner, c.Clock())
	if err != nil {
		return s, err
	}
	if previous != "" {
		if err := c.sessions.end(r.Context(), previous); err != nil { // the idle timeout will end it
			c.Logger.Warn("console: cannot end previous session", "cause", err)
		}
	}
	setCookie(w, cookie, 0)
	c.Logger.Info("console: signed in", "key", owner.KeyID, "person", owner.Label(), "group", owner.Group)
	return s, nil
}

var (
	errContentType = errors.New("send the key as application/json: {\"key\": \"wf_…\"}")
	errNoKey       = errors.New("the request has no API key; send {\"key\": \"wf_…\"}")
)

// readAPIKey parses a sign-in request. It requires JSON, which a cross-site form cannot send.
func readAPIKey(r *http.Request) (string, error) {
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return "", errContentType
	}
	var message struct {
		Key string `json:"key"`
	}
	if err := json.NewDecoder(io.LimitReader(r.Body, keyBytesMax)).Decode(&message); err != nil || message.Key == "" {
		return "", errNoKey
	}
	return message.Key, nil
}

// secure reports whether the client would accept a Secure cookie, judging by its Origin header. A
// client without that header is not a browser, and passes.
func secure(r *http.Request) bool {
	origin, err := url.Parse(r.Header.Get("Origin"))
	return err != nil || origin.Host == "" || origin.Scheme == "https" || r.TLS != nil || isLoopback(origin)
}

func isLoopback(u *url.URL) bool {
	return u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
}

func setCookie(w http.ResponseWriter, token string, maxAge int) {
	http.SetCookie(w, &http.Cookie{
		Name: cookieName, Value: token, Path: "/", Secure: true, HttpOnly: true, SameSite: http.SameSiteStrictMode, MaxAge: maxAge,
	})
}

// cookie returns the request's session token, or false if it is missing or forged.
func (c *Console) cookie(r *http.Request) (t token, ok bool) {
	cookie, err := r.Cookie(cookieName)
	if err != nil {
		return t, false
	}
	return c.sessions.secrets.parseToken(cookie.Value)
}

func (c *Console) existingSessionName(r *http.Request) string {
	t, _ := c.cookie(r)
	return t.name
}

// current returns the request's token and session, if the session is valid and gives any access.
func (c *Console) current(r *http.Request) (t token, s cachedSession, a access, err error) {
	t, ok := c.cookie(r)
	if !ok {
		return t, s, a, errSessionEnded
	}
	now := c.Clock()
	if _, ok := c.Directory.Current(t.keyID, now); !ok && c.signOn == nil { // only single sign-on outlives a key
		return t, s, a, errSessionEnded
	}
	if s, err = c.sessions.use(r.Context(), &t, now, r.Header.Get(activeHeader) != ""); err != nil {
		return t, s, a, err
	}
	if s.Person != "" && c.signOn != nil {
		if s, err = c.checkMembership(r.Context(), s); err != nil {
			return t, s, a, err
		}
	}
	if a = c.accessOf(&s.sessionRecord, now); a.none() && s.Person != "" && c.CatchUp(r.Context()) == nil { // the binding may be new
		a = c.accessOf(&s.sessionRecord, now)
	}
	if a.none() {
		return t, s, a, errSessionEnded
	}
	return t, s, a, nil
}

func (c *Console) writeIdentity(w http.ResponseWriter, s *cachedSession) {
	a := c.accessOf(&s.sessionRecord, c.Clock())
	if a.none() {
		unauthenticated(w)
		return
	}
	id := identity{Person: s.Person, Name: s.Name, Scopes: []string{}, ExpiresAt: s.absoluteExpiry, IdleSeconds: int(c.Idle / time.Second), Version: c.Version}
	if key := a.key; key != nil {
		id.KeyID, id.Tenant, id.Platform = key.KeyID, key.TenantName(), key.Tenant == nil
		id.Scopes, id.Prefix, id.Role = key.Scopes.Names(), key.ConsumerPrefix, roleOf(key.Scopes)
	}
	for _, p := range a.memberships {
		id.Memberships = append(id.Memberships, membership{Tenant: p.Tenant.Name, Scopes: p.Scopes.Names(), Role: roleOf(p.Scopes)})
	}
	writeJSON(w, http.StatusOK, id)
}

// roleOf returns the role that the app displays, or "" if the scopes do not allow console access.
func roleOf(s tenant.Scope) string {
	switch {
	case s.Has(tenant.ScopeAdminPlatform):
		return "platform admin"
	case s.Has(tenant.ScopeAdminTenant):
		return "tenant admin"
	case s.Has(tenant.ScopeRead | tenant.ScopeResolve):
		return "operator"
	case s.Has(tenant.ScopeRead):
		return "viewer"
	}
	return ""
}

type errorBody struct {
	// Code is the Connect error code, for responses that a Connect client reads.
	Code    string `json:"code,omitempty"`
	Message string `json:"message"`
}

func (c *Console) writeSessionError(w http.ResponseWriter, err error) {
	switch {
	case errors.Is(err, errSessionEnded):
		unauthenticated(w)
	case errors.Is(err, errNeedsBrowser):
		w.Header().Set(confirmHeader, "1")
		unauthenticated(w)
	case errors.Is(err, errTooManySignIns):
		w.Header().Set("Retry-After", "60")
		writeError(w, http.StatusTooManyRequests, "too many sessions were started with this key; try again in a minute", "resource_exhausted")
	case errors.Is(err, errUnconfirmed):
		w.Header().Set("Retry-After", "10")
		writeError(w, http.StatusServiceUnavailable,
			"cannot confirm your groups because the sign-on provider is unavailable; try again, or sign in with an API key", "unavailable")
	default:
		c.Logger.Warn("console: cannot look up session", "cause", err)
		w.Header().Set("Retry-After", "5")
		writeError(w, http.StatusServiceUnavailable, "cannot verify your session because the store is unavailable; try again", "unavailable")
	}
}

func unauthenticated(w http.ResponseWriter) {
	writeError(w, http.StatusUnauthorized, "you are not signed in or your session has expired; sign in again", "unauthenticated")
}

func writeError(w http.ResponseWriter, status int, message, code string) {
	writeJSON(w, status, errorBody{Code: code, Message: message})
}

func writeJSON(w http.ResponseWriter, status int, message any) {
	body, err := json.Marshal(message)
	if err != nil {
		http.Error(w, "cannot encode the response", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(body) // the client may have disconnected
}
