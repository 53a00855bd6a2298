package idemhttp

import (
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
)

// Backend runs a handler once for an event and keeps what it returned. It is
// [warifu.Client.Do], which a *warifu.Client has: over the service the consumer's
// failure policy holds, so that a request is answered 503 or runs unprotected while
// nobody can be asked. See [Transactional] for the handler's own database.
type Backend interface {
	Do(ctx context.Context, e warifu.Event, handler warifu.Handler, opts ...warifu.ClaimOption) (warifu.Result, error)
}

// retainer is a backend that knows for how long events are remembered.
type retainer interface {
	Policy(ctx context.Context, consumer string) (warifu.Policy, error)
}

// Defaults and bounds.
const (
	requestBytesDefault  = 1 << 20
	responseBytesDefault = 256 << 10 // as many as a consumer keeps by default
	responseBytesMax     = 512 << 10 // as many as any consumer keeps
	waitMax              = 30 * time.Second
	leaseMin             = time.Second
	leaseMax             = 24 * time.Hour
	consumerBytesMax     = 128
	schemeBytesMax       = 64

	headerKey      = "Idempotency-Key"
	headerReplayed = "Idempotent-Replayed"
	headerExpires  = "Idempotency-Expires"
	headerOmitted  = "Idempotent-Body-Omitted"
)

// Config is what New takes. Backend, Consumer, and Principal or Webhook are required.
type Config struct {
	Backend Backend
	// Consumer is the service's name in Warifu, which has the policy.
	Consumer string
	// Principal names whose request it is, for as long as the account lives: an
	// account's ID, not its API key or session, so that a key rotated between two
	// tries changes nothing. It is asked before the body is read, and sees none. An
	// error, or an empty name, is answered 403; its text goes to the log.
	Principal func(r *http.Request) (string, error)
	// Webhook puts a sender's webhook deliveries in front of an existing handler. It
	// replaces Principal and Key. Content is not compared unless Fingerprint is set, and
	// only a 2xx response is final, because the sender redelivers after any other.
	Webhook *Webhook

	// Key finds the key. Default: Header("Idempotency-Key").
	Key Extractor
	// Optional lets requests without a key through, unprotected. An invalid key is
	// refused all the same. Where the key is not in the body, theirs is left alone:
	// it is not read, and RequestBytesMax does not hold.
	Optional bool
	// Methods are what needs a key, in capitals; others pass. Default: POST and
	// PATCH; in Stripe mode POST.
	Methods []string
	// Path is the path that a key belongs to. Default: that of the request line,
	// whatever was stripped of it since. A pattern ("/orders/{id}") will not do:
	// the same key on two orders would be one request. The host is no part of it, so
	// that a try may come by another name: where hosts are different services, put
	// it in front.
	Path func(r *http.Request) string
	// Fingerprint is what must be the same in every try. The default is like
	// RawContent, but it ignores a multipart boundary and the order of form fields.
	Fingerprint Fingerprint
	// Time is when the request was made first, the same in every try, where the
	// request tells (a UUIDv7 key does): with it requests that are older than what
	// is remembered are refused. Default: not known.
	Time func(r *http.Request, key string) time.Time

	// Wait is how long a request waits for another with its key to end before it is
	// answered 409; at most 30 s. Default: not at all.
	Wait time.Duration
	// Lease is as in [warifu.WithLease]: the handler may run longer, since its lease
	// is extended. Default: the consumer's.
	Lease time.Duration
	// RequestBytesMax bounds the body, which is read into memory; more is answered
	// 413. Default: 1 MiB.
	RequestBytesMax int64
	// ResponseBytesMax is how much of a response is held back and kept, at most
	// 512 KiB. A longer one is sent as it is made, and stored without its body.
	// Default: 256 KiB. The consumer's own limit holds beside it.
	ResponseBytesMax int
	// ServerErrors says what a 5xx of the handler means for the key.
	ServerErrors ServerErrors
	// FinalStatuses are stored and replayed. RetryStatuses release the key, so that a
	// retry runs the handler. Both take 300-599 and override ServerErrors and the
	// default, which releases after 401, 403, 408, 409, 425 and 429.
	FinalStatuses, RetryStatuses []int
	// AllowHeaders, unless empty, are the only response headers that are stored.
	// DenyHeaders are not. Cookies, credentials, challenges and what belongs to one
	// connection are never stored.
	AllowHeaders, DenyHeaders []string

	// ReplayedHeader is the header that says "true" on replays, and is on nothing
	// else. Default: Idempotent-Replayed.
	ReplayedHeader string
	// ProblemBase is what the types of problems begin with. Default: the page in
	// the project's repository that describes them.
	ProblemBase string
	// Stripe answers as Stripe does: a key belongs to the account alone, another
	// endpoint or content under it is 400, 5xx are replayed unless ServerErrors
	// says otherwise, only POST has keys, problems also carry an "error" member, and
	// Stripe-Should-Retry says what to do.
	Stripe bool

	// Logger gets what clients are not told; never keys, names or contents.
	// By default set-up errors and panics go to slog.Default, and the rest nowhere.
	Logger *slog.Logger
	// Clock is the time from which expiry headers are counted. Default: time.Now.
	Clock func() time.Time
}

// fill sets the defaults.
func (c *Config) fill() {
	if c.Webhook != nil {
		c.Key = c.Webhook.id
		if c.Fingerprint.unset() {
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
		c.Fingerprint = RawContent()
	}
	if c.ServerErrors == DefaultServerErrors && c.Stripe {
		c.ServerErrors = ReplayServerErrors
	}
	c.RequestBytesMax = or(c.RequestBytesMax, requestBytesDefault)
	c.ResponseBytesMax = or(c.ResponseBytesMax, responseBytesDefault)
	c.ReplayedHeader = or(c.ReplayedHeader, headerReplayed)
	c.ProblemBase = or(c.ProblemBase, problemBase)
	c.Logger = or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Clock == nil {
		c.Clock = time.Now
	}
}

func or[T comparable](value, otherwise T) T {
	var zero T
	if value == zero {
		return otherwise
	}
	return value
}

// validate reports everything that is wrong at once.
func (c *Config) validate() error {
	var errs []error
	refuse := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	refuse(c.Backend == nil, "Backend is missing")
	refuse(!validConsumer(c.Consumer), "Consumer must be 1-%d characters of [A-Za-z0-9._/-]", consumerBytesMax)
	refuse(c.Principal == nil && c.Webhook == nil, "Principal is missing: keys of different callers must stay apart")
	if c.Webhook != nil {
		errs = append(errs, c.Webhook.check())
		refuse(c.Principal != nil || c.Optional, "Webhook cannot be combined with Principal or Optional")
	}
	if err := c.Key.check(); err != nil {
		errs = append(errs, fmt.Errorf("the Key: %w", err))
	}
	for _, m := range c.Methods {
		refuse(!isToken(m) || m != strings.ToUpper(m), "Methods: %q is no method: they are in capitals", m)
	}
	errs = append(errs, c.Fingerprint.check())
	refuse(c.Wait < 0 || c.Wait > waitMax, "Wait must be 0-%s", waitMax)
	refuse(c.Lease != 0 && (c.Lease < leaseMin || c.Lease > leaseMax), "Lease must be %s-%s", leaseMin, leaseMax)
	refuse(c.RequestBytesMax < 0, "RequestBytesMax must not be negative")
	refuse(c.ResponseBytesMax < 0 || c.ResponseBytesMax > responseBytesMax, "ResponseBytesMax must be 0-%d", responseBytesMax)
	refuse(c.ServerErrors > ReplayServerErrors, "ServerErrors: no such policy")
	for _, status := range slices.Concat(c.FinalStatuses, c.RetryStatuses) {
		refuse(status < 300 || status > 599, "FinalStatuses and RetryStatuses: %d is not within 300-599", status)
	}
	for _, status := range c.FinalStatuses {
		refuse(slices.Contains(c.RetryStatuses, status), "%d is in both FinalStatuses and RetryStatuses", status)
	}
	for _, name := range slices.Concat(c.AllowHeaders, c.DenyHeaders, []string{c.ReplayedHeader}) {
		refuse(!isToken(name), "header %q is no header name", name)
	}
	for _, name := range c.AllowHeaders {
		refuse(slices.Contains(never, http.CanonicalHeaderKey(name)), "AllowHeaders: %s is never stored", name)
	}
	_, err := url.Parse(c.ProblemBase)
	refuse(err != nil || strings.ContainsAny(c.ProblemBase, "<> \""), "ProblemBase is no URI")
	return errors.Join(errs...)
}

func (f *Fingerprint) unset() bool { return f.Content == nil && f.Scheme == "" }

// check refuses what the store would.
func (f *Fingerprint) check() error {
	if f.Content == nil || f.Scheme == "" || len(f.Scheme) > schemeBytesMax {
		return fmt.Errorf("the Fingerprint needs Content and a Scheme of 1-%d characters", schemeBytesMax)
	}
	return nil
}

func validConsumer(name string) bool {
	return name != "" && len(name) <= consumerBytesMax && !strings.ContainsFunc(name, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("._/-", r)
	})
}

// requestPath is the path as the client wrote it, before any prefix was stripped.
func requestPath(r *http.Request) string {
	if u, err := url.ParseRequestURI(r.RequestURI); err == nil {
		return u.EscapedPath()
	}
	return r.URL.EscapedPath()
}
