package server

import (
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"time"

	connectv1 "connectrpc.com/connect"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/grpchealth"

	openapi "github.com/warifu/warifu/api"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	pages "github.com/warifu/warifu/docs"
	"github.com/warifu/warifu/server/console"
	"github.com/warifu/warifu/server/docs"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/codec"
	"github.com/warifu/warifu/server/internal/streams"
	"github.com/warifu/warifu/storage/claim"
)

// Bounds of the listener.
const (
	// requestSlackBytes is what a message may have above a batch, so that a
	// batch that is a little too large gets an error that names the limit.
	requestSlackBytes = 64 << 10
	requestBytesMax   = claim.BatchBytesMax + requestSlackBytes
	healthBytesMax    = 4 << 10

	headerTimeout = 5 * time.Second
	// readTimeout covers headers and body. net/http ends the context of a
	// handler that still runs when it passes, so it is longer than a call.
	readTimeout    = CallTimeoutDefault + 5*time.Second
	writeTimeout   = CallTimeoutDefault + 20*time.Second
	idleTimeout    = 2 * time.Minute
	headerBytesMax = 16 << 10
	// streamsMax bounds the concurrent calls on one HTTP/2 connection.
	streamsMax = 250
	// connectionsMax bounds connections, whatever they do: each costs memory and
	// a file.
	connectionsMax = 8192
)

var publicPath = regexp.MustCompile(`^(/[a-zA-Z0-9._~-]+)*$`)

// CheckPublicPath says what is wrong with a Config's PublicPath; nil: nothing.
func CheckPublicPath(p string) error {
	if !publicPath.MatchString(p) || strings.Contains(p, "/.") {
		return fmt.Errorf("invalid public path %q; use an empty value or a path such as /warifu, without a trailing slash", p)
	}
	return nil
}

func (s *Server) newStreams(cfg *Config) *streams.Server {
	return streams.New(streams.Config{
		Dispatcher: s.connect, Codec: codec.NewBinary(),
		HeaderBytesMax: headerBytesMax, MessageBytesMax: requestBytesMax, CallTimeout: cfg.CallTimeout,
	})
}

// newHandler mounts everything that the public listener serves.
func (s *Server) newHandler(cfg *Config) (http.Handler, error) {
	mux := http.NewServeMux()
	connecthttp.Mount(mux, s.connect,
		connecthttp.WithReadMaxBytes(requestBytesMax),
		// No compression either way. A compressed request is refused before a
		// byte of it is expanded, and answers are small.
		connecthttp.WithCompressors(),
		connecthttp.WithCodecs(codec.NewBinary(), codec.NewJSON()),
	)
	mux.Handle(grpchealth.NewHandler(grpcHealth{s},
		connectv1.WithReadMaxBytes(healthBytesMax), connectv1.WithCompression("gzip", nil, nil)))
	// Patterns have no method: one with a method would conflict with the
	// subtrees that Mount registers.
	mux.Handle("/livez", getOnly(s.livez))
	mux.Handle("/readyz", getOnly(s.readyz))
	mux.Handle("/startupz", getOnly(s.startupz))
	api := s.withEarlyReject(codec.ReportUnknownFields(mux, func(method string) { s.stats.Metrics.UnknownFields(method).Inc() }))
	if cfg.Streams {
		api = s.streams.Handler(api)
	}
	if cfg.Docs {
		api = withDocs(docs.OnDemand(docs.Config{Pages: pages.Files, OpenAPI: openapi.OpenAPI, PublicPath: cfg.PublicPath, Version: cfg.Version}), api)
	}
	if !cfg.Console {
		return withSecurityHeaders(withPathPrefix(cfg.PublicPath, api)), nil
	}
	page, err := console.New(console.Config{
		Files: console.Files(), PublicPath: cfg.PublicPath, Directory: cfg.Directory, Throttle: s.throttle, Notes: s.registry, API: api,
		Clock: cfg.Clock, Version: cfg.Version, Logger: cfg.Logger, SignOn: cfg.SignOn,
	})
	if err != nil {
		return nil, err
	}
	return withSecurityHeaders(withPathPrefix(cfg.PublicPath, withConsole(page, cfg.PublicPath, api))), nil
}

// withDocs serves the documents beside the API. They ask for no key, and no quota
// counts them: they are the same for everybody, and are in memory.
func withDocs(site, api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, docs.Path) || r.URL.Path+"/" == docs.Path {
			site.ServeHTTP(w, r)
			return
		}
		api.ServeHTTP(w, r)
	})
}

// withConsole serves the console beside the API, and leads browsers that come to the
// address alone there.
func withConsole(page http.Handler, public string, api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasPrefix(r.URL.Path, console.Path):
			page.ServeHTTP(w, r)
		case r.Method == http.MethodGet && (r.URL.Path == "/" || r.URL.Path+"/" == console.Path) && strings.Contains(r.Header.Get("Accept"), "text/html"):
			http.Redirect(w, r, public+console.Path, http.StatusFound)
		default:
			api.ServeHTTP(w, r)
		}
	})
}

// withPathPrefix serves next below a path too.
func withPathPrefix(public string, next http.Handler) http.Handler {
	if public == "" {
		return next
	}
	stripped := http.StripPrefix(public, next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, public+"/") {
			stripped.ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// withEarlyReject is next behind the gate, where there are quotas.
func (s *Server) withEarlyReject(next http.Handler) http.Handler {
	if s.quotas == nil {
		return next
	}
	return interceptor.Gate(interceptor.GateConfig{
		Directory: s.directory, Quotas: s.quotas, Defaults: s.quotaDefaults, Meter: s.meter, Clock: s.clock,
		Single: []string{warifuv1connect.ClaimServiceClaimProcedure, warifuv1connect.ClaimServiceLookupProcedure},
	}, next)
}

// NewHTTPServer returns an http.Server for h with every bound set, speaking
// HTTP/1.1 and HTTP/2, over TLS or not.
func NewHTTPServer(h http.Handler) *http.Server {
	protocols := &http.Protocols{}
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler: h, Protocols: protocols,
		ReadHeaderTimeout: headerTimeout, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes: headerBytesMax,
		HTTP2:          &http.HTTP2Config{MaxConcurrentStreams: streamsMax},
		ConnState:      (&connLimiter{open: map[net.Conn]struct{}{}}).onStateChange,
	}
}

// connLimiter closes those that are too many, the newest first: what works goes
// on working, and who is closed comes again.
type connLimiter struct {
	mu   sync.Mutex
	open map[net.Conn]struct{}
}

// onStateChange is http.Server's ConnState.
func (c *connLimiter) onStateChange(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		if !c.add(conn) {
			_ = conn.Close() // it has said nothing yet
		}
	case http.StateHijacked, http.StateClosed:
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.open, conn)
	case http.StateActive, http.StateIdle:
	}
}

func (c *connLimiter) add(conn net.Conn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.open) >= connectionsMax {
		return false
	}
	c.open[conn] = struct{}{}
	return true
}

func getOnly(h http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "method not allowed; use GET or HEAD", http.StatusMethodNotAllowed)
			return
		}
		h(w, r)
	})
}

// The header values are shared by all responses and never changed.
var (
	noSniff    = []string{"nosniff"}
	noStore    = []string{"no-store"}
	noReferrer = []string{"no-referrer"}
	noFrames   = []string{"default-src 'none'; frame-ancestors 'none'"}
)

// withSecurityHeaders sets the headers that keep answers out of caches and browsers from
// guessing. Claims are never cacheable, also where they are asked for by GET.
// Binary posts go without: no browser sends one by itself or shows its answer,
// caches do not keep it, and the headers cost both sides a tenth of the call.
func withSecurityHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && r.Header.Get("Content-Type") == "application/proto" {
			next.ServeHTTP(w, r)
			return
		}
		h := w.Header()
		h["X-Content-Type-Options"] = noSniff
		h["Cache-Control"] = noStore
		h["Referrer-Policy"] = noReferrer
		h["Content-Security-Policy"] = noFrames
		next.ServeHTTP(w, r)
	})
}
