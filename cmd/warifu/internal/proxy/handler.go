package proxy

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// bodyTimeout limits the time to read a request body, so that slow clients cannot use up
// Config.MaxInFlight indefinitely.
const bodyTimeout = time.Minute

// Handler applies the first matching route to each request.
type Handler struct {
	config  Config
	routes  []compiledRoute
	forward *forwarder
	slots   chan struct{} // bounds the requests that hold a body and a response in memory
	metrics *metrics
}

type compiledRoute struct {
	Route
	pattern []string
	methods []string
	keyed   http.Handler
}

// New validates the routes and returns the proxy. It sends no request.
func New(c Config) (*Handler, error) {
	c.setDefaults()
	if len(c.Routes) == 0 || len(segments(c.Routes[len(c.Routes)-1].Path)) > 0 {
		return nil, errors.New("the last route must have the path /")
	}
	h := &Handler{config: c, forward: newForwarder(&c), slots: make(chan struct{}, c.MaxInFlight)}
	h.metrics = newMetrics(func() int { return len(h.slots) })
	var errs []error
	for i := range c.Routes {
		r := &c.Routes[i]
		config, err := r.config()
		config.Backend, config.Logger, config.SlowClientTimeout = c.Client, c.Logger, c.UpstreamTimeout/2
		var m *idemhttp.Middleware
		if err == nil {
			m, err = idemhttp.New(config)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("route %s: %w", r.Path, err))
			continue
		}
		h.routes = append(h.routes, compiledRoute{Route: *r, pattern: segments(r.Path), methods: config.Methods, keyed: m.Wrap(h.forward)})
	}
	return h, errors.Join(errs...)
}

// Close cancels the requests in flight. Call it before closing the Warifu client, which waits for
// them.
func (h *Handler) Close() { h.forward.close() }

func (h *Handler) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	target := segments(r.URL.Path)
	route := &h.routes[slices.IndexFunc(h.routes, func(route compiledRoute) bool { return matches(route.pattern, target) })] // the last one matches all
	w, r := observe(out, r)
	defer h.metrics.record(route.Path, cmp.Or(route.ReplayedHeader, "Idempotent-Replayed"), w, time.Now())
	switch {
	case route.Webhook != "" && !slices.Contains(route.methods, r.Method):
		w.Header()["Allow"] = slices.Clone(route.methods)
		w.WriteHeader(http.StatusMethodNotAllowed) // other methods would skip the webhook's signature check
	case !route.mayClaim(r):
		h.forward.ServeHTTP(w, r)
	default:
		h.serveKeyed(route, w, r)
	}
}

// mayClaim reports whether the request must go through the idempotency middleware.
func (c *compiledRoute) mayClaim(r *http.Request) bool {
	if c.PassThrough || !slices.Contains(c.methods, r.Method) {
		return false
	}
	if c.Webhook != "" || c.RequireKey {
		return true
	}
	if c.KeyPointer != "" && c.KeyHeader == "" {
		// Clients often mislabel JSON, so look for a key in any body that is not empty or
		// multipart.
		return r.ContentLength != 0 && !strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/")
	}
	return len(r.Header.Values(c.keyHeader())) > 0
}

func (h *Handler) serveKeyed(route *compiledRoute, w http.ResponseWriter, r *http.Request) {
	select {
	case h.slots <- struct{}{}:
		defer func() { <-h.slots }()
	default:
		overloaded.write(w)
		return
	}
	if r.ContentLength != 0 {
		// net/http clears the deadline when the body ends.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
	}
	route.keyed.ServeHTTP(timedWriter{w, max(h.config.UpstreamTimeout, bodyTimeout)}, r)
}
