// Package console serves the admin console: a page, sessions for it, and the API
// for whoever has one.
//
// The page brings no credential. Whoever signs in gives an API key, which is
// exchanged for a cookie and forgotten: the session knows the key's ID alone, and
// each call asks what that key may do now.
package console

import (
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

// Path is where the console is, below the public path.
const Path = "/console/"

// Bounds of sessions, by default.
const (
	IdleDefault     = 30 * time.Minute
	AbsoluteDefault = 12 * time.Hour
)

// Config of a Console. Files, Directory, Throttle, Notes, API and Clock are required.
type Config struct {
	// Files is the page that was built: index.html, theme.js and assets.
	Files fs.FS
	// PublicPath is what comes before Path in the addresses that browsers see, such
	// as "/warifu"; "" where there is nothing.
	PublicPath string
	// Directory knows the keys.
	Directory *tenant.Directory
	// Throttle counts keys that are not valid, together with the API's.
	Throttle *interceptor.Throttle
	// Notes keep the sessions. Servers that share them share the sessions.
	Notes Notes
	// API is what calls go to, by their paths as the API has them.
	API   http.Handler
	Clock func() time.Time
	// Version is the program's.
	Version string
	// Logger is told who signs in; nil: nobody is.
	Logger *slog.Logger
	// SignOn is for people who have no key: their provider says who they are. nil: there
	// is none.
	SignOn *SignOn
	// Idle is after how long a session ends for which nobody did anything; IdleDefault
	// when 0.
	// Absolute is when it ends in any case; AbsoluteDefault when 0.
	Idle, Absolute time.Duration
}

// Console is an http.Handler for what lies below Path. It is safe for concurrent use.
type Console struct {
	Config
	base        string // what browsers see, with a slash at the end
	page        *page
	sessions    *sessions
	signOn      *signOn // nil: there is none
	crossOrigin *http.CrossOriginProtection
	mux         *http.ServeMux
}

// New checks the configuration and reads the page.
func New(cfg Config) (*Console, error) {
	if cfg.Files == nil || cfg.Directory == nil || cfg.Throttle == nil || cfg.Notes == nil || cfg.API == nil || cfg.Clock == nil {
		return nil, errors.New("console: Files, Directory, Throttle, Notes, API and Clock are required")
	}
	if cfg.Idle < 0 || cfg.Absolute < 0 || cfg.Idle > registry.NoteMax {
		return nil, fmt.Errorf("console: Idle and Absolute must not be negative, and Idle must be at most %v", registry.NoteMax)
	}
	if cfg.Idle == 0 {
		cfg.Idle = IdleDefault
	}
	if cfg.Absolute == 0 {
		cfg.Absolute = AbsoluteDefault
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	c := &Console{
		Config: cfg, base: cfg.PublicPath + Path, mux: http.NewServeMux(),
		sessions: newSessions(cfg.Notes, cfg.Directory.Secret, cfg.Idle, cfg.Absolute), crossOrigin: http.NewCrossOriginProtection(),
	}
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
	c.mux.HandleFunc(Path+"session", c.session)
	c.mux.Handle(Path+"api/", http.StripPrefix(Path+"api", http.HandlerFunc(c.api)))
	c.mux.Handle(Path, http.StripPrefix(strings.TrimSuffix(Path, "/"), c.page))
	return c, nil
}

// ServeHTTP implements http.Handler. What other sites have browsers send is refused
// before anything looks at it.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	if err := c.crossOrigin.Check(r); err != nil {
		writeError(w, http.StatusForbidden, "cross-site request rejected; nothing was changed; use the console directly", "")
		return
	}
	// The mux would send a browser to the clean path, and does not know the public one.
	if requested := r.URL.EscapedPath(); path.Clean(requested) != strings.TrimSuffix(requested, "/") {
		http.NotFound(w, r)
		return
	}
	c.mux.ServeHTTP(w, r)
}

// api passes a call on as that of the session's key. What the cookie can do, other
// sites cannot have it do: they cannot send this header without being asked.
func (c *Console) api(w http.ResponseWriter, r *http.Request) {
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
	t, s, err := c.current(r)
	if err != nil {
		c.writeSessionError(w, err)
		return
	}
	if err := c.sessions.confirmRotation(r.Context(), &t, &s, c.Clock()); err != nil { // the next call tries again
		c.Logger.Warn("console: cannot record the first use of a session token", "cause", err)
	}
	c.API.ServeHTTP(w, r.WithContext(interceptor.WithSession(r.Context(), interceptor.Session{KeyID: s.KeyID, Person: s.Person})))
}
