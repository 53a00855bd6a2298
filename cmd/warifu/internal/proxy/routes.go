package proxy

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// Route is one entry of the routes file. docs/reference/proxy.md describes the fields.
type Route struct {
	Path        string   `yaml:"path"`
	Methods     []string `yaml:"methods"`
	PassThrough bool     `yaml:"pass_through"`
	Consumer    string   `yaml:"consumer"`

	Caller        `yaml:",inline"`
	ScopeHeaders  []string  `yaml:"scope_headers"`
	TrailingSlash string    `yaml:"trailing_slash"`
	Previous      *Previous `yaml:"previous"`

	ReplayAcrossHosts bool `yaml:"replay_across_hosts"`

	KeyHeader  string   `yaml:"key_header"`
	KeyPointer string   `yaml:"key_pointer"`
	KeyFields  []string `yaml:"key_fields"`
	RequireKey bool     `yaml:"require_key"`
	OmitKey    bool     `yaml:"omit_key"`
	Name       string   `yaml:"name"`

	Webhook     string   `yaml:"webhook"`
	SecretFiles []string `yaml:"secret_files"`

	Fingerprint      string        `yaml:"fingerprint"`
	IgnoreFields     []string      `yaml:"ignore_fields"`
	ServerErrors     string        `yaml:"server_errors"`
	FinalStatuses    []int         `yaml:"final_statuses"`
	RetryStatuses    []int         `yaml:"retry_statuses"`
	RetryRedirects   []string      `yaml:"retry_redirects"`
	Wait             time.Duration `yaml:"wait"`
	Lease            time.Duration `yaml:"lease"`
	MaxRequestBytes  int64         `yaml:"max_request_bytes" unit:"bytes"`
	MaxResponseBytes int           `yaml:"max_response_bytes" unit:"bytes"`
	AllowHeaders     []string      `yaml:"allow_headers"`
	DenyHeaders      []string      `yaml:"deny_headers"`
	ReplayedHeader   string        `yaml:"replayed_header"`
	ProblemBase      string        `yaml:"problem_base"`
	StripeMode       bool          `yaml:"stripe_mode"`
}

// Previous holds a route's settings from before a change that gave its keys new event IDs.
type Previous struct {
	Caller        `yaml:",inline"` // zero if the caller did not change
	ScopeHeaders  []string         `yaml:"scope_headers"`
	TrailingSlash string           `yaml:"trailing_slash"`
}

const routesBytesMax = 1 << 20

// loadRoutes returns the file's routes. Unless they cover every path, it adds a route with the
// default settings for the rest.
func loadRoutes(file string, defaults *Route) ([]Route, error) {
	var routes []Route
	if file != "" {
		text, err := input.ReadFile(file, routesBytesMax)
		if err != nil {
			return nil, fmt.Errorf("--routes: %w", err)
		}
		if routes, err = parseRoutes(text, defaults); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
	}
	if !coverEveryPath(routes) {
		last := *defaults
		last.Path = "/"
		routes = append(routes, last)
	}
	return routes, checkCallers(routes)
}

func coverEveryPath(routes []Route) bool {
	return len(routes) > 0 && len(segments(routes[len(routes)-1].Path)) == 0
}

func parseRoutes(text []byte, defaults *Route) ([]Route, error) {
	// Each route is decoded separately, over a copy of the defaults.
	var file struct {
		Routes []yaml.Node `yaml:"routes"`
	}
	if err := input.YAML(text, &file); err != nil {
		return nil, err
	}
	if len(file.Routes) == 0 {
		return nil, errors.New("the file has no routes")
	}
	var routes []Route
	for i := range file.Routes {
		node := &file.Routes[i]
		r, err := parseRoute(node, defaults)
		if err != nil {
			return nil, err
		}
		if err := checkPath(r.Path, routes); err != nil {
			return nil, fmt.Errorf("line %d: %w", node.Line, err)
		}
		routes = append(routes, r)
	}
	return routes, nil
}

func parseRoute(node *yaml.Node, defaults *Route) (Route, error) {
	var fields map[string]yaml.Node
	if err := input.Decode(node, &fields); err != nil {
		return Route{}, err
	}
	sets := func(field string) bool {
		return slices.ContainsFunc(slices.Collect(maps.Keys(fields)), func(name string) bool { return strings.EqualFold(name, field) })
	}
	r := *defaults
	r.KeyHeader, r.KeyPointer = "", "" // a route that sets any key field overrides both defaults
	ownCaller := sets("principal_cookie") || sets("principal_jwt")
	if ownCaller {
		r.Caller = Caller{}
	}
	if err := input.Decode(node, &r); err != nil {
		return Route{}, err
	}
	if r.KeyHeader == "" && !r.keyInBody() {
		r.KeyHeader, r.KeyPointer = defaults.KeyHeader, defaults.KeyPointer
	}
	if r.otherSender() && !sets("require_key") {
		r.RequireKey = true
	}
	if !ownCaller && (sets("principal_header") || r.SingleCaller) {
		r.PrincipalCookie = ""
	}
	switch {
	case r.Webhook != "" && (ownCaller || !r.otherSender() && r.Previous != nil && r.Previous.Caller != Caller{}):
		return Route{}, fmt.Errorf("line %d: a webhook's signature identifies its caller; remove the principal", node.Line)
	case sets("previous") && r.Previous == nil:
		return Route{}, fmt.Errorf("line %d: previous has no value; write {} for the default scope_headers and trailing_slash", node.Line)
	}
	return r, nil
}

// checkPath rejects a path that would never match, since its rule would silently not apply.
func checkPath(pattern string, earlier []Route) error {
	partialWildcard := func(s string) bool { return s != "*" && strings.Contains(s, "*") || strings.HasPrefix(s, ":") }
	if !strings.HasPrefix(pattern, "/") || strings.ContainsAny(pattern, "{}?% ") || slices.ContainsFunc(segments(pattern), partialWildcard) {
		return fmt.Errorf("path %q must be a prefix such as /orders, with * for one whole segment", pattern)
	}
	for i := range earlier {
		if matches(segments(earlier[i].Path), segments(pattern)) {
			return fmt.Errorf("path %s is unreachable; put it before %s", pattern, earlier[i].Path)
		}
	}
	return nil
}

// segments cleans a path, converts it to lower case and splits it. Many routers treat "/Orders//1"
// as "/orders/1", so both spellings must match the same route here.
func segments(p string) []string {
	return strings.FieldsFunc(path.Clean("/"+strings.ToLower(p)), func(r rune) bool { return r == '/' })
}

// matches reports whether pattern is a prefix of the path.
func matches(pattern, target []string) bool {
	return len(pattern) <= len(target) && slices.EqualFunc(pattern, target[:len(pattern)], func(want, got string) bool {
		got, _, _ = strings.Cut(got, ";") // servlet containers ignore path parameters
		return want == "*" || want == got
	})
}

var (
	serverErrors = map[string]idemhttp.ServerErrors{
		"": idemhttp.DefaultServerErrors, "leave": idemhttp.LeaveServerErrors,
		"release": idemhttp.ReleaseServerErrors, "replay": idemhttp.ReplayServerErrors,
	}
	// Go's transport may resend requests with these methods, so they cannot be deduplicated.
	safeMethods = []string{http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace}
)

// config returns the middleware settings that depend on the route. It adds the secret files that
// it reads to files.
func (r *Route) config(files secretFiles) (idemhttp.Config, error) {
	c := idemhttp.Config{
		Consumer: r.Consumer, Wait: r.Wait, Lease: r.Lease, Stripe: r.StripeMode,
		RequestBytesMax: r.MaxRequestBytes, ResponseBytesMax: r.MaxResponseBytes,
		FinalStatuses: r.FinalStatuses, RetryStatuses: r.RetryStatuses, AllowHeaders: r.AllowHeaders, DenyHeaders: r.DenyHeaders,
		ReplayedHeader: r.ReplayedHeader, ProblemBase: r.ProblemBase, Methods: r.methods(),
		Scope: idemhttp.Scope{Headers: r.ScopeHeaders}, RetryRedirects: r.RetryRedirects, OmitKey: r.OmitKey,
		ReplayAcrossHosts: r.ReplayAcrossHosts,
	}
	if name := r.Name; name != "" {
		c.Route = func(*http.Request) string { return name }
	}
	var errs []error
	if slices.ContainsFunc(c.Methods, func(m string) bool { return slices.Contains(safeMethods, m) }) {
		errs = append(errs, errors.New("methods must not include GET, HEAD, OPTIONS or TRACE"))
	}
	var known bool
	if c.ServerErrors, known = serverErrors[strings.ToLower(r.ServerErrors)]; !known {
		errs = append(errs, errors.New("server_errors must be leave, release or replay"))
	}
	var fingerprintErr, callerErr, slashErr, previousErr error
	c.TrailingSlash, slashErr = trailingSlash(r.TrailingSlash)
	if r.Previous != nil {
		c.Previous, previousErr = r.Previous.config(files)
	}
	c.Fingerprint, fingerprintErr = r.fingerprint()
	switch {
	case r.Webhook != "" || len(r.SecretFiles) > 0:
		c.Webhook, callerErr = r.webhook(files)
	case r.PassThrough && r.Caller == Caller{}: // no request reaches this middleware
		c.Principal = func(*http.Request) (string, error) { return "", errNoCaller }
	default:
		c.Key, c.Optional = r.key(), !r.RequireKey
		c.Principal, callerErr = r.principal(files)
	}
	return c, errors.Join(append(errs, fingerprintErr, callerErr, slashErr, previousErr)...)
}

func (p *Previous) config(files secretFiles) (*idemhttp.Previous, error) {
	c := &idemhttp.Previous{Scope: idemhttp.Scope{Headers: p.ScopeHeaders}}
	var callerErr, slashErr error
	if p.Caller != (Caller{}) {
		c.Principal, callerErr = p.principal(files)
	}
	c.TrailingSlash, slashErr = trailingSlash(p.TrailingSlash)
	if err := errors.Join(callerErr, slashErr); err != nil {
		return nil, fmt.Errorf("previous: %w", err)
	}
	return c, nil
}

func trailingSlash(name string) (idemhttp.TrailingSlash, error) {
	switch strings.ToLower(name) {
	case "", "keep":
		return idemhttp.KeepSlash, nil
	case "strip":
		return idemhttp.StripSlash, nil
	case "append":
		return idemhttp.AppendSlash, nil
	}
	return idemhttp.KeepSlash, errors.New("trailing_slash must be keep, strip (if the service serves /x) or append (if it serves /x/)")
}

func (r *Route) methods() []string {
	switch {
	case len(r.Methods) > 0:
		return strings.Fields(strings.ToUpper(strings.Join(r.Methods, " ")))
	case r.Webhook != "" || r.StripeMode:
		return []string{http.MethodPost}
	}
	return []string{http.MethodPost, http.MethodPatch}
}

func (r *Route) fingerprint() (idemhttp.Fingerprint, error) {
	name := strings.ToLower(r.Fingerprint)
	switch {
	case name == "json" && slices.ContainsFunc(r.KeyFields, isFormField):
		return idemhttp.Fingerprint{}, errors.New("fingerprint: json refuses every form, but key_fields names a form field; remove fingerprint")
	case name == "json":
		scheme, err := digest.New(digest.Config{Schema: "proxy", Version: 1, Exclude: r.IgnoreFields})
		return idemhttp.JSONContent(scheme), err
	case len(r.IgnoreFields) > 0:
		return idemhttp.Fingerprint{}, errors.New("ignore_fields needs fingerprint: json")
	case name == "raw":
		return idemhttp.RawContent(), nil
	case name == "id_only":
		return idemhttp.IDOnly(), nil
	case name != "":
		return idemhttp.Fingerprint{}, errors.New("fingerprint must be raw, json or id_only")
	}
	return idemhttp.Fingerprint{}, nil
}
