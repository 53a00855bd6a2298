package idemhttp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/internal/validate"
)

// Backend runs a handler once per event and stores its result. A *warifu.Client is a
// Backend. While Warifu is unavailable, the consumer's failure policy decides whether a
// request gets 503 or runs unprotected. To store responses in the handler's own
// database, use [Transactional].
//
// A Backend that wraps a client must forward its Observing method. Otherwise observe mode still
// refuses requests without a usable key.
type Backend interface {
	Do(ctx context.Context, e warifu.Event, handler warifu.Handler, opts ...warifu.ClaimOption) (warifu.Result, error)
}

// policySource is a Backend that can report a consumer's retention.
type policySource interface {
	Policy(ctx context.Context, consumer string) (warifu.Policy, error)
}

const (
	requestBytesDefault  = 1 << 20
	responseBytesDefault = 256 << 10 // a consumer's default result limit
	responseBytesMax     = 512 << 10 // the largest result limit that a consumer can have
	waitMax              = 30 * time.Second
	leaseMin             = time.Second
	leaseMax             = 24 * time.Hour
	schemeBytesMax       = 64

	headerKey      = idem.HeaderKey
	headerReplayed = idem.HeaderReplayed
	headerExpires  = "Idempotency-Expires"
	headerEventID  = "Idempotency-Event-Id"
	headerOmitted  = "Idempotent-Body-Omitted"
)

// Config configures a [Middleware]. Backend, Consumer, and either Principal or Webhook
// are required.
type Config struct {
	// Backend stores keys and responses.
	Backend Backend
	// Consumer is the service's consumer name in Warifu. It selects the policy.
	Consumer string
	// Principal returns a stable ID of the caller's account. Avoid an API key or
	// session ID, which can change between retries. Principal cannot read the body. If it
	// returns an error or an empty string, the response is 403 and the error is logged.
	// See also [CookiePrincipal], [ErrInvalidToken] and package idemjwt.
	Principal func(r *http.Request) (string, error)
	// Webhook makes the middleware verify and deduplicate webhook deliveries. It replaces Principal
	// and Key. Content is not compared unless Fingerprint is set. Only 2xx responses are stored:
	// the sender redelivers after any other status, and the handler should then run again.
	// Rejected deliveries are logged with their IDs, to slog.Default if Logger is nil.
	Webhook *Webhook
	// BodyBudget lets webhook endpoints share one memory limit. By default each has its own.
	BodyBudget *BodyBudget

	// Key extracts the idempotency key. Default: Header("Idempotency-Key").
	Key Extractor
	// Optional passes requests without a key to the handler, without deduplication. An invalid key
	// is still rejected. Unless Key looks in the body, the middleware does not read the body of a
	// keyless request, so RequestBytesMax does not apply to it.
	Optional bool
	// Methods lists the upper-case methods that need a key. Other requests pass through. Default:
	// POST and PATCH, or only POST if Config.Stripe is set.
	Methods []string
	// Path returns the path that a key is scoped to. The default is the path in the request
	// line, before a router strips any prefix. Do not return a pattern such as
	// "/orders/{id}", because one key on two orders would count as one request.
	Path func(r *http.Request) string
	// Scope also scopes a key to the host or to request headers.
	Scope Scope
	// ReplayAcrossHosts declares that every host name of the service is the same API. By default, a
	// request whose key was completed on another host gets 422 host-mismatch and does not run. If the
	// hosts are separate sites, set Scope.Host instead, so that it runs.
	//
	// The host is the first one in X-Forwarded-Host, Forwarded or Host, in that order. All IP addresses
	// and localhost count as one host, so replicas can be called by address. Webhooks replay on every host.
	ReplayAcrossHosts bool
	// TrailingSlash makes "/x" and "/x/" share their keys. Choose the spelling that the
	// application serves, so that stored keys keep their event IDs. A 301, 307 or 308 redirect
	// between the two spellings then releases the key.
	//
	// The redirect releases the key even if its status is listed as final. A 302 or 303 stays final,
	// because it may follow an effect. The handler sees the original path.
	TrailingSlash TrailingSlash
	// Previous keeps stored keys working after a change to Principal, Scope or TrailingSlash.
	// Without it, a retry of an earlier request runs again. Keep it for one retention period.
	Previous *Previous
	// Route returns the route that operators see on the claim, in plain text. It does not affect
	// deduplication. If it is nil or returns "", the route is the router's pattern or else the
	// path, masked as by [MaskPath]. Choose the text yourself if a lower-case word in the path is
	// secret. A query is never stored.
	Route func(r *http.Request) string
	// OmitKey keeps the idempotency key off the claim. By default the key is stored in plain
	// text, so that an operator can find an unfinished request by it. Set this option if keys contain
	// secrets or personal data. A key from a header that usually carries credentials (see
	// AllowHeaders) is always omitted.
	OmitKey bool
	// Fingerprint defines what must be identical in every retry. The default is like
	// RawContent, but it ignores a multipart boundary, and the order of form fields and of
	// Protobuf map entries.
	//
	// The default also ignores a form's percent-encoding, but not the order of fields with one name.
	// It has no Protobuf schema, so it also ignores the order of a list whose messages set only fields
	// 1 and 2, and differ in field 1. Package idemrpc tells such a list from a map.
	//
	// With the default, each record also keeps a digest of the raw bytes, the only one that
	// RawContent stores and compares. A retry that differs only in the ignored ways therefore takes
	// two claims, and the server counts the first as a mismatch. If the consumer sets
	// accept_no_common_scheme, a changed form matches a record that has only the raw digest.
	Fingerprint Fingerprint
	// Time returns when the request was first sent, for example from a UUIDv7 key. It must
	// return the same time for every retry. A request that is too old to deduplicate
	// gets 410. By default the age is not checked.
	Time func(r *http.Request, key string) time.Time

	// Wait is how long a request waits for a running request with the same key before it
	// gets 409. The maximum is 30 s. By default it does not wait.
	Wait time.Duration
	// Lease is the lease duration, as in [warifu.WithLease]. The handler may run longer,
	// because the lease is extended automatically. Default: the consumer's lease.
	Lease time.Duration
	// Recoveries resolve a request in doubt when its client retries. Make them with [warifu.WithStepRecovery].
	// A handler passes its request's context to [warifu.Step].
	Recoveries []warifu.ClaimOption
	// RequestBytesMax limits the request body, which is read into memory. A larger body
	// gets 413. Default: 1 MiB, or 25 MiB with Webhook.
	RequestBytesMax int64
	// ResponseBytesMax limits the response body that is buffered and stored. A larger
	// response is streamed, and stored without its body. The consumer's result limit also
	// applies. Default: 256 KiB. Maximum: 512 KiB.
	ResponseBytesMax int
	// SlowClientTimeout limits the total time that a handler waits for the client to read a
	// streamed response. A single write may block for 15 s or a tenth of this timeout, whichever is
	// longer. A slower client is disconnected, and the handler finishes without it. Once the client
	// is gone, the handler may keep streaming for twice this timeout. It is then stopped, and the
	// response is stored without its body. Default: 150 s.
	//
	// A write is at most 32 KiB. The total is also at most half of the time until the request's
	// deadline. Retries get 409 until the stream ends, so raise the timeout if a handler works for
	// longer while it streams. To stop a stream, the middleware cancels the handler's context, fails
	// its writes and waits for it to return. The status that was sent decides the outcome, and a
	// replay has the header Idempotent-Body-Omitted: TOO_LARGE. A transactional backend rolls back
	// instead.
	SlowClientTimeout time.Duration
	// ServerErrors selects what happens to the key when the handler responds with 5xx.
	ServerErrors ServerErrors
	// FinalStatuses are stored and replayed. RetryStatuses release the key, so that a
	// retry runs the handler. Both take 300-599 and override ServerErrors and the
	// default, which releases after 307, 308, 401, 403, 408, 409, 425 and 429. After an
	// effect, redirect with 303, or list the status as final.
	FinalStatuses, RetryStatuses []int
	// RetryRedirects lists redirect targets that mean the request had no effect, such as the
	// login page. A redirect to one releases the key. An entry is a path, or a URL if the host
	// must match too. The redirect's query and trailing slash are ignored. A match releases the key
	// even if its status is in FinalStatuses.
	//
	// Do not list a target that a route redirects to after its effect, such as after a sign-up.
	// Redirects that are already stored replay until they expire.
	RetryRedirects []string
	// CORS is the application's CORS middleware. Set it if that middleware runs inside Wrap, where
	// replays and error responses skip it. It is called around an empty handler to get their
	// headers. By default they get the permission that the handler last gave the same origin.
	//
	// Each process remembers 1,024 such permissions, by origin, method, host and path, from preflights
	// and responses. A page cannot read an error from a process that has seen neither, so do not rely
	// on the default with several replicas. The middleware exposes its own response headers, and a
	// replay keeps those that the handler exposed. Stored CORS headers are replayed only to the origin
	// that they allowed.
	CORS func(http.Handler) http.Handler
	// AllowHeaders lists the response headers to store and replay, besides the CORS headers. The
	// default is "*": all except those that usually carry credentials. Their names end in "key", or
	// contain a word such as "auth", "token", "secret", "password" or "session". To store one, add its
	// name, as in {"*", "X-Next-Page-Token"}. DenyHeaders are not stored. Set-Cookie, Authorization,
	// authentication challenges and hop-by-hop headers are never stored.
	AllowHeaders, DenyHeaders []string

	// ReplayedHeader is the header that is set to "true" on replayed responses only.
	// Default: Idempotent-Replayed.
	ReplayedHeader string
	// ProblemBase is the prefix of the type URI in error responses (RFC 9457 problem details).
	// Default: the URL of PROBLEMS.md in Warifu's repository.
	ProblemBase string
	// Stripe makes the middleware respond as Stripe's API does. A key is scoped to the
	// account only, and reusing it for another endpoint or content gets 400. By default
	// only POST needs a key, and 5xx responses are replayed. Problem responses also have an
	// "error" member and a Stripe-Should-Retry header.
	Stripe bool

	// Logger receives errors that are not sent to clients. The middleware does not log keys,
	// principals or bodies. By default, setup errors and panics go to slog.Default, and
	// other messages are discarded.
	Logger *slog.Logger
	// Clock returns the current time for the Idempotency-Expires header. Default: time.Now.
	Clock func() time.Time
}

func (c *Config) setDefaults() {
	if c.Webhook != nil {
		c.Key, c.RequestBytesMax = c.Webhook.id, cmp.Or(c.RequestBytesMax, webhookBytesDefault)
		if c.Webhook.unverified {
			c.Wait = cmp.Or(c.Wait, unverifiedWaitDefault)
		} else if c.Fingerprint.unset() {
			c.Fingerprint = IDOnly()
		}
	}
	if c.Key.unset() {
		c.Key = Header(headerKey)
	}
	if len(c.Methods) == 0 {
		c.Methods = []string{http.MethodPost}
		if !c.Stripe {
			c.Methods = append(c.Methods, http.MethodPatch)
		}
	}
	if c.Path == nil {
		c.Path = requestPath
	}
	if c.Fingerprint.unset() {
		c.Fingerprint = RawContent() // Middleware.defaultFingerprint enables the leniency for forms
	}
	if c.ServerErrors == DefaultServerErrors && c.Stripe {
		c.ServerErrors = ReplayServerErrors
	}
	c.RequestBytesMax = cmp.Or(c.RequestBytesMax, requestBytesDefault)
	c.ResponseBytesMax = cmp.Or(c.ResponseBytesMax, responseBytesDefault)
	c.SlowClientTimeout = cmp.Or(c.SlowClientTimeout, slowClientTimeoutDefault)
	c.ReplayedHeader = cmp.Or(c.ReplayedHeader, headerReplayed)
	c.ProblemBase = cmp.Or(c.ProblemBase, problemBase)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Clock == nil {
		c.Clock = time.Now
	}
}

func (c *Config) validate() error {
	var errs []error
	failIf := func(invalid bool, format string, args ...any) {
		if invalid {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	failIf(c.Backend == nil, "Backend is missing")
	failIf(!validate.IsName(c.Consumer), "Consumer must be %s", validate.NameLimit)
	failIf(c.Principal == nil && c.Webhook == nil, "Principal is missing: it is required to scope keys to each caller")
	if c.Webhook != nil {
		errs = append(errs, c.Webhook.check())
		failIf(c.Principal != nil || c.Optional, "Webhook cannot be combined with Principal or Optional")
	}
	if err := c.Key.check(); err != nil {
		errs = append(errs, fmt.Errorf("invalid Key: %w", err))
	}
	for _, m := range c.Methods {
		failIf(!isToken(m) || m != strings.ToUpper(m), "Methods: %q is not an upper-case HTTP method", m)
	}
	errs = append(errs, c.Fingerprint.check(), checkScope("", c.Scope, c.TrailingSlash))
	if c.Previous != nil {
		errs = append(errs, checkScope("Previous.", c.Previous.Scope, c.Previous.TrailingSlash))
	}
	for _, target := range c.RetryRedirects {
		_, ok := parseRedirectTarget(target)
		failIf(!ok, "RetryRedirects: %q must be a path or an HTTP URL, without a query or wildcard", target)
	}
	failIf(c.Wait < 0 || c.Wait > waitMax, "Wait must be 0-%s", waitMax)
	failIf(c.Lease != 0 && (c.Lease < leaseMin || c.Lease > leaseMax), "Lease must be %s-%s", leaseMin, leaseMax)
	failIf(c.RequestBytesMax < 0, "RequestBytesMax must not be negative")
	failIf(c.ResponseBytesMax < 0 || c.ResponseBytesMax > responseBytesMax, "ResponseBytesMax must be 0-%d", responseBytesMax)
	failIf(c.SlowClientTimeout < 0, "SlowClientTimeout must not be negative")
	failIf(c.ServerErrors > ReplayServerErrors, "ServerErrors must be LeaveServerErrors, ReleaseServerErrors or ReplayServerErrors")
	for _, status := range slices.Concat(c.FinalStatuses, c.RetryStatuses) {
		failIf(status < 300 || status > 599, "FinalStatuses and RetryStatuses: %d is not within 300-599", status)
	}
	for _, status := range c.FinalStatuses {
		failIf(slices.Contains(c.RetryStatuses, status), "%d is in both FinalStatuses and RetryStatuses", status)
	}
	for _, name := range slices.Concat(c.AllowHeaders, c.DenyHeaders, []string{c.ReplayedHeader}) {
		failIf(!isToken(name), "invalid header name %q", name)
	}
	for _, name := range c.AllowHeaders {
		failIf(slices.Contains(idem.NeverStoredHeaders, http.CanonicalHeaderKey(name)), "AllowHeaders: %s is never stored", name)
	}
	_, err := url.Parse(c.ProblemBase)
	failIf(err != nil || strings.ContainsAny(c.ProblemBase, "<> \""), "ProblemBase must be a URI")
	return errors.Join(errs...)
}

func (f *Fingerprint) unset() bool { return f.Content == nil && f.Scheme == "" }

// check rejects an incomplete fingerprint, or a scheme name that the server would reject.
func (f *Fingerprint) check() error {
	if f.Content == nil || f.Scheme == "" || len(f.Scheme) > schemeBytesMax {
		return fmt.Errorf("the Fingerprint needs Content and a Scheme of 1-%d characters", schemeBytesMax)
	}
	return nil
}

// requestPath is the path as the client wrote it, before any prefix was stripped.
func requestPath(r *http.Request) string {
	if u, err := url.ParseRequestURI(r.RequestURI); err == nil {
		return u.EscapedPath()
	}
	return r.URL.EscapedPath()
}
