// Package console serves the admin console: the web app, its sessions, and API access for signed-in
// users.
//
// A user exchanges an API key for a session cookie. The session stores only the key's ID, and each
// call checks the key's current permissions. After single sign-on, it also stores the person's
// groups, and each call checks their current bindings. The provider confirms those groups again
// every few minutes.
package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

// Path is the console's URL path, relative to Config.PublicPath.
const Path = "/console/"

// Default session timeouts.
const (
	IdleDefault     = 30 * time.Minute
	AbsoluteDefault = 12 * time.Hour
)

// Config configures a [Console]. Files, Directory, Throttle, Notes, API and Clock are required.
type Config struct {
	// Files is the built web app: index.html, theme.js and assets.
	Files fs.FS
	// PublicPath is the prefix that a reverse proxy adds before Path, such as "/warifu".
	PublicPath string
	// Directory authenticates API keys.
	Directory *tenant.Directory
	// CatchUp waits until Directory includes other servers' changes. It may be nil.
	CatchUp func(context.Context) error
	// Throttle limits attempts with invalid keys. Share it with the API.
	Throttle *interceptor.Throttle
	// Notes stores the sessions. Servers with the same store share their sessions.
	Notes Notes
	// API handles RPCs, after the console has stripped its own path prefix.
	API   http.Handler
	Clock func() time.Time
	// Version is the server version that the console displays.
	Version string
	// Logger records sign-ins and errors. Nil disables logging.
	Logger *slog.Logger
	// SignOn enables OpenID Connect sign-on if it is not nil.
	SignOn *SignOn
	// Idle is the inactivity timeout of a session, and Absolute is its maximum lifetime. Zero
	// selects IdleDefault and AbsoluteDefault.
	Idle, Absolute time.Duration
}

// Console is the http.Handler for all URLs under Path. It is safe for concurrent use.
type Console struct {
	Config
	base        string // PublicPath + Path
	page        *page
	sessions    *sessions
	signOn      *signOn // nil if sign-on is disabled
	crossOrigin *http.CrossOriginProtection
	mux         *http.ServeMux
}

// New validates the configuration and loads the web app.
func New(cfg Config) (*Console, error) {
	if cfg.Files == nil || cfg.Directory == nil || cfg.Throttle == nil || cfg.Notes == nil || cfg.API == nil || cfg.Clock == nil {
		return nil, errors.New("console: Files, Directory, Throttle, Notes, API and Clock are required")
	}
	if cfg.Idle < 0 || cfg.Absolute < 0 || cfg.Idle > registry.NoteMax {
		return nil, fmt.Errorf("console: Idle and Absolute must not be negative, and Idle must be at most %v", registry.NoteMax)
	}
	cfg.Idle = cmp.Or(cfg.Idle, IdleDefault)
	cfg.Absolute = cmp.Or(cfg.Absolute, AbsoluteDefault)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.CatchUp == nil {
		cfg.CatchUp = func(context.Context) error { return nil }
	}
	c := &Console{
		Config: cfg, base: cfg.PublicPath + Path, mux: http.NewServeMux(),
		crossOrigin: http.NewCrossOriginProtection(),
	}
	c.sessions = &sessions{notes: cfg.Notes, secrets: c.sessionSecret, idle: cfg.Idle, absolute: cfg.Absolute}
	var err error
	if c.page, err = newPage(cfg.Files, c.base, cfg.SignOn != nil); err != nil {
		return nil, fmt.Errorf("console: %w", err)
	}
	if cfg.SignOn != nil {
		if c.signOn, err = newSignOn(cfg.SignOn, c.base); err != nil {
			return nil, fmt.Errorf("console: %w", err)
		}
		c.mux.HandleFunc(Path+"oidc/start", c.startSignOn)
		c.mux.HandleFunc(Path+"oidc/callback", c.endSignOn)
	}
	c.mux.HandleFunc(Path+"session", c.serveSession)
	// Calls as a member have their own path. A release without group bindings would ignore the
	// tenant's header, and act for the tenant of the session's key.
	for prefix, asMember := range map[string]bool{Path + "api": false, Path + "member-api": true} {
		c.mux.Handle(prefix+"/", http.StripPrefix(prefix, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { c.api(w, r, asMember) })))
	}
	c.mux.Handle(Path, http.StripPrefix(strings.TrimSuffix(Path, "/"), c.page))
	return c, nil
}

// ServeHTTP implements http.Handler. It rejects cross-site requests before routing.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	if err := c.crossOrigin.Check(r); err != nil {
		writeError(w, http.StatusForbidden, "cross-site request rejected; nothing was changed; use the console directly", "")
		return
	}
	// Reject paths that are not clean. ServeMux would redirect them to a URL that lacks PublicPath.
	if requested := r.URL.EscapedPath(); path.Clean(requested) != strings.TrimSuffix(requested, "/") {
		http.NotFound(w, r)
		return
	}
	c.mux.ServeHTTP(w, r)
}

// api forwards an RPC with the permissions of the session's key or group bindings. The required
// Connect-Protocol-Version header prevents CSRF, because it forces a CORS preflight.
func (c *Console) api(w http.ResponseWriter, r *http.Request, asMember bool) {
	switch {
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		writeError(w, http.StatusMethodNotAllowed, "console API calls must use POST", "")
		return
	case r.Header.Get("Connect-Protocol-Version") != "1":
		writeError(w, http.StatusBadRequest, "console API calls require the header Connect-Protocol-Version: 1", "")
		return
	case r.Header.Get("Authorization") != "":
		writeError(w, http.StatusBadRequest, "console API calls use the session cookie, not an API key; to use a key, call the API directly", "")
		return
	}
	t, s, allowed, err := c.current(r)
	if err != nil {
		c.writeSessionError(w, err)
		return
	}
	shown := r.Header.Get(tenantHeader)
	caller, ok := allowed.caller(&s.sessionRecord, shown, asMember)
	if !ok && c.CatchUp(r.Context()) == nil { // the binding may be new
		allowed = c.accessOf(&s.sessionRecord, c.Clock())
		caller, ok = allowed.caller(&s.sessionRecord, shown, asMember)
	}
	if !ok {
		writeError(w, http.StatusForbidden, "your session has no access to this tenant; nothing was changed; reload the page", "permission_denied")
		return
	}
	if err := c.sessions.confirmRotation(r.Context(), &t, &s, c.Clock()); err != nil { // the next call tries again
		c.Logger.Warn("console: cannot record the first use of a session token", "cause", err)
	}
	c.API.ServeHTTP(w, r.WithContext(interceptor.WithSession(r.Context(), caller)))
}
