package proxy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// compiledRoute is a route with its middleware. It is immutable.
type compiledRoute struct {
	Route
	pattern []string
	methods []string
	secrets secretFiles
	preset  *idemhttp.Webhook
	keyed   http.Handler
}

// secretFiles holds the contents of the files that a route was built from, by name.
type secretFiles map[string]string

// readSecrets returns the contents of the named files, and adds them to files.
func readSecrets[T string | []byte](files secretFiles, names []string) ([]T, error) {
	var secrets []T
	for _, name := range names {
		secret, err := system.ReadSecretFile(name)
		if err != nil {
			return nil, err
		}
		files[name], secrets = secret, append(secrets, T(secret))
	}
	return secrets, nil
}

// reloadSecrets rereads the secret files of the current routes. A route whose files are invalid
// keeps their previous contents.
func (h *Handler) reloadSecrets() error {
	var errs []error
	routes := slices.Clone(*h.routes.Load())
	for i, old := range routes {
		if route, err := h.compile(&old.Route); err != nil {
			errs = append(errs, err)
		} else if !maps.Equal(route.secrets, old.secrets) {
			routes[i] = route
		}
	}
	h.routes.Store(&routes)
	return errors.Join(errs...)
}

// reloadRoutes replaces all routes with those of the file, or none if one is invalid.
func (h *Handler) reloadRoutes(ctx context.Context, file string, defaults *Route) error {
	routes, err := loadRoutes(file, defaults)
	if err != nil {
		return err
	}
	compiled, err := h.compileAll(routes, *h.routes.Load())
	if err != nil {
		return err
	}
	if err := h.loadPolicies(ctx, compiled); err != nil {
		return err
	}
	h.warnOfChangedCallers(ctx, *h.routes.Swap(&compiled), compiled)
	return nil
}

// warnOfChangedCallers reports each route that cannot find the keys that it has stored.
func (h *Handler) warnOfChangedCallers(ctx context.Context, before, after []*compiledRoute) {
	for _, route := range after {
		old := routeFor(before, route.pattern)
		keyed := route == routeFor(after, route.pattern) && !old.PassThrough && !route.PassThrough
		kept := route.Previous != nil && route.Previous.Caller != Caller{}
		becameWebhook := route.otherSender() && old.Webhook == "" && slices.Equal(old.pattern, route.pattern)
		changed := becameWebhook || route.Webhook == "" && !slices.Equal(old.names(), route.names())
		if keyed && !kept && changed {
			h.config.Logger.WarnContext(ctx, "a route's caller has changed, so a retry of an earlier request would run again",
				"route", route.Path, "fix", "keep the earlier caller under previous")
		}
	}
}

// compileAll reuses the current routes that are unchanged, because a new middleware would not know
// the requests in flight.
func (h *Handler) compileAll(routes []Route, current []*compiledRoute) ([]*compiledRoute, error) {
	compiled, errs := make([]*compiledRoute, len(routes)), make([]error, len(routes))
	for i := range routes {
		if same := slices.IndexFunc(current, func(c *compiledRoute) bool { return reflect.DeepEqual(c.Route, routes[i]) }); same >= 0 {
			compiled[i] = current[same]
		} else {
			compiled[i], errs[i] = h.compile(&routes[i])
		}
	}
	return compiled, errors.Join(errs...)
}

// fieldNames translates the Go names in idemhttp's errors to those of the routes file.
var fieldNames = strings.NewReplacer(
	"idemhttp: ", "", "Scope.Headers", "scope_headers", "Scope", "scope_headers", "RetryRedirects", "retry_redirects",
	"Previous", "previous", "FinalStatuses", "final_statuses", "RetryStatuses", "retry_statuses",
	"RequestBytesMax", "max_request_bytes", "ResponseBytesMax", "max_response_bytes",
	"AllowHeaders", "allow_headers", "ProblemBase", "problem_base",
)

func (h *Handler) compile(r *Route) (*compiledRoute, error) {
	secrets := secretFiles{}
	config, err := r.config(secrets)
	if err != nil {
		return nil, fmt.Errorf("route %s: %w", r.Path, err)
	}
	config.Backend, config.Logger, config.SlowClientTimeout = h.config.Client, h.config.Logger, h.config.UpstreamTimeout/2
	config.BodyBudget = &h.bodies
	m, err := idemhttp.New(config)
	if err != nil {
		return nil, fmt.Errorf("route %s: %s", r.Path, fieldNames.Replace(err.Error()))
	}
	// Anyone can start a webhook delivery, so it counts as in flight only once it is read and any
	// preset has verified it.
	keyed := h.limitInFlight(m.Wrap(h.forward))
	if config.Webhook != nil {
		keyed = m.Wrap(h.limitInFlight(h.forward))
	}
	return &compiledRoute{Route: *r, pattern: segments(r.Path), methods: r.methods(), secrets: secrets, preset: config.Webhook, keyed: keyed}, nil
}
