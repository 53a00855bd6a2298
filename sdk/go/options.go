package warifu

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/sdk/go/shared/keyfile"
)

const (
	envURL    = "WARIFU_URL"
	envAPIKey = "WARIFU_API_KEY" //nolint:gosec // the name of the variable, not a key

	envAPIKeyFile = "WARIFU_API_KEY_FILE" //nolint:gosec // the name of the variable, not a key
)

const (
	timeoutDefault  = 5 * time.Second
	triesDefault    = 3
	triesMax        = 10
	delayMinDefault = 50 * time.Millisecond
	delayMaxDefault = 2 * time.Second
	sendersDefault  = 2
	sendersMax      = 64
	itemsMaxDefault = 500 // the API's limit for one batch
	memoryDefault   = 16 << 20
	journalDefault  = 16 << 20
	closeDefault    = 5 * time.Second
	workerBytesMax  = 128
)

// Option configures a [Client].
type Option interface{ apply(*config) }

type optionFunc func(*config)

func (f optionFunc) apply(c *config) { f(c) }

type config struct {
	url       string
	apiKey    string
	keyPath   string
	keyFile   *keyfile.File // nil without keyPath
	worker    string
	http      *http.Client
	transport connect.Transport
	retry     RetryPolicy
	timeout   time.Duration
	logger    *slog.Logger
	batching  Batching
	failure   FailurePolicy
	tracer    trace.Tracer // nil if tracing is off

	cacheBytes   int64
	journalPath  string
	journalBytes int64
	onReconciled func(Reconciled) // may be nil
	closeTimeout time.Duration
	hedgeDelay   time.Duration // 0 disables hedging

	observe    bool
	observeLog *slog.Logger

	adaptiveSenders bool // Batching.Senders was not set
}

// WithAPIKey sets the API key, which also identifies the tenant. The default is the
// WARIFU_API_KEY environment variable, or else the file that WARIFU_API_KEY_FILE names.
func WithAPIKey(key string) Option {
	return optionFunc(func(c *config) { c.apiKey, c.keyPath = key, "" })
}

// WithAPIKeyFile reads the API key from a file, and follows changes to it. [New] fails if the file
// holds no key. Of this option and [WithAPIKey], the later one applies.
//
// The client rereads the file every second while it makes calls, and at once if the server refuses
// the key. It then resends the refused call with the new key. While the file is missing, empty or
// half written, the last key stays in use, and the client logs one warning. Renewals, completions
// and reconciliation use a new key too, so it must belong to the same tenant.
//
// For a minute after a change, the client falls back to the previous key if a server does not know
// the new one yet. It reads a pipe only once.
func WithAPIKeyFile(path string) Option {
	return optionFunc(func(c *config) { c.apiKey, c.keyPath = "", path })
}

// WithWorker names this process in the history of each event that it claims. Use a
// name that an operator can find, such as a pod name. It must be at most 128 bytes of
// UTF-8 without NUL. By default, the client sends no name.
func WithWorker(name string) Option {
	return optionFunc(func(c *config) { c.worker = name })
}

// WithHTTPClient sets the HTTP client. It should not follow redirects, and should keep at least
// [Batching.Senders] idle connections per host. The caller is responsible for closing its
// connections. Every call then goes through h as a plain HTTP request. That lowers peak throughput,
// because by default a busy client sends its batches on WebSocket streams. The default client uses
// plain requests too if the server offers no stream or a proxy refuses it.
//
// After a request times out, the client closes those of h's connections to the server that are idle
// or unresponsive. This works if h passes each request's context on to an *http.Transport.
//
// By default, the client uses a copy of http.DefaultTransport if that is an *http.Transport. If
// your program replaces http.DefaultTransport with a wrapper, for example for tracing, the wrapper
// is used only if you pass it here.
func WithHTTPClient(h *http.Client) Option {
	return optionFunc(func(c *config) { c.http = h })
}

// WithTransport replaces the HTTP transport, for example to call a server in the same
// process. The URL and API key are then optional and are not read from the environment.
func WithTransport(t connect.Transport) Option {
	return optionFunc(func(c *config) { c.transport = t })
}

// RetryPolicy configures how the client retries a call after a transient failure. Retries reuse the
// attempt ID. Calls that the server rejects, for example as invalid or unauthorized, are not
// retried.
//
// All calls of a client share a retry budget (a token bucket), so that a 30 s outage causes at most
// 1.2 sends per call on average. Each call in a batch counts separately. A retry costs one token,
// or two after a timeout, and a success earns 0.1 tokens. A mostly idle client has 10 tokens, and
// regains one in 10 s while its calls succeed. A busy client has one for every ten calls that succeeded
// in the last 10 s. Completions have an extra reserve of half that size. Claims that go unanswered
// together are retried for free, at most once in 20 s, because they may share a frozen server.
//
// When the budget is empty, [Client.Do] still resends a completion shortly before the lease
// expires, and whenever another call shows that the server has recovered. After the lease expires,
// the client resends one pending completion every 0.5-1 s to detect recovery.
type RetryPolicy struct {
	// Tries is the maximum number of times a call is sent, from 1 to 10. The default is 3.
	Tries int
	// DelayMin and DelayMax bound the backoff. Before try n+1, the client waits for
	// any delay the server requested, plus a random fraction of
	// min(DelayMax, DelayMin·2ⁿ⁻¹). The defaults are 50 ms and 2 s.
	DelayMin, DelayMax time.Duration
}

// WithRetry sets the retry policy.
func WithRetry(p RetryPolicy) Option {
	return optionFunc(func(c *config) { c.retry = p })
}

// WithTimeout sets the timeout for each try of a call. The caller's context limits the call as a
// whole. The default is 5 s.
//
// If less than three timeouts remain of a lease, the client repeats a silent renewal every 0.5 s.
// [Client.Do] also renews such a lease until the completion ends.
//
// Behind a TCP load balancer, connections to a frozen server stay open. When a try times out, the
// client leaves the silent connection and its idle ones, and retries on a new one. The balancer
// needs a health check, or that connection can reach the frozen server too.
//
// The default transport also closes an HTTP/2 connection after 10 s of silence. Over HTTP/1.1, a
// claim with [WithWait] notices the silence only after its wait plus the timeout.
func WithTimeout(d time.Duration) Option {
	return optionFunc(func(c *config) { c.timeout = d })
}

// WithLogger sets the logger for retries, lost leases and problems with unprotected
// runs. The client never logs event IDs, results or API keys. By default, it logs
// nothing, except in observe mode.
func WithLogger(l *slog.Logger) Option {
	return optionFunc(func(c *config) { c.logger = l })
}

// Batching configures how concurrent calls are combined into requests. A call is sent immediately
// if no request of its kind is in flight. Calls that arrive meanwhile share the next request. Even
// if Senders allows another request, they wait up to 20 ms for the batch to grow, or until as many
// calls are waiting as are in flight.
type Batching struct {
	// ItemsMax is the maximum number of calls per request, from 1 to 500. The default is 500.
	ItemsMax int
	// Senders is the maximum number of requests in flight for each kind of call,
	// from 1 to 64. The default is 2, with one exception: while responses keep taking 5 ms or more,
	// up to 8 concurrent calls are sent without waiting for a batch.
	Senders int
}

// WithBatching configures request batching.
func WithBatching(b Batching) Option {
	return optionFunc(func(c *config) { c.batching = b })
}

// WithFailurePolicy sets what this client does during an outage. The default, [AsDeclared], follows
// each consumer's policy.
//
// With [FailClosed], claims fail closed regardless of the consumer's policy. The client sends this
// setting with each claim, so the server does not fail open or journal a run for it either.
//
// With [FailOpen], claims also fail open for consumers whose policy the client has not been able to
// fetch. Consumers known to be FAIL_CLOSED still fail closed.
func WithFailurePolicy(p FailurePolicy) Option {
	return optionFunc(func(c *config) { c.failure = p })
}

// WithMemory sets the size, in bytes, of the cache of recently completed events. The
// client uses it to detect duplicates during an outage, for FAIL_OPEN consumers only.
// Entries are kept for the consumer's redelivery window. The default is 16 MiB, and
// 0 disables the cache.
func WithMemory(bytes int64) Option {
	return optionFunc(func(c *config) { c.cacheBytes = bytes })
}

// WithJournal stores the journal of unprotected runs in the directory at path. Only
// one client can use the directory at a time. After a crash, the next client that
// opens it reconciles the remaining runs. Until then, that client replays the results of the
// finished runs itself, whatever the policy is.
//
// bytesMax limits the journal's size. It must be at least 64 KiB, or 0 for the
// default of 16 MiB. When the journal is full, claims fail closed. Without this
// option, the journal is kept in memory and is lost when the process exits. The
// events of lost runs can then run again without a finding.
func WithJournal(path string, bytesMax int64) Option {
	return optionFunc(func(c *config) { c.journalPath, c.journalBytes = path, bytesMax })
}

// WithReconciled sets a callback that receives the result of reconciling each
// unprotected run. The client calls f sequentially, and claims do not wait for it.
// f should return quickly and must not close the client. After a crash, f may be
// called again for the same run.
func WithReconciled(f func(Reconciled)) Option {
	return optionFunc(func(c *config) { c.onReconciled = f })
}

// WithCloseTimeout limits how long [Client.Close] spends on each of its steps: resending pending
// completions, resending releases and reconciling the journal. The default is 5 s for each.
func WithCloseTimeout(d time.Duration) Option {
	return optionFunc(func(c *config) { c.closeTimeout = d })
}

// WithHedging makes [Client.Lookup] send a second request if the first has no
// response after d and the retry budget allows it. The first response wins. The
// default is 0, which never hedges a lookup. See [WithTimeout] for renewals.
func WithHedging(d time.Duration) Option {
	return optionFunc(func(c *config) { c.hedgeDelay = d })
}

func newConfig(rawURL string, opts []Option) (config, error) {
	c := config{url: rawURL, cacheBytes: memoryDefault}
	for _, o := range opts {
		o.apply(&c)
	}
	if c.transport == nil {
		c.fromEnvironment()
	}
	c.setDefaults()
	var err error
	if c.keyPath != "" {
		c.keyFile, err = keyfile.Open(c.keyPath, time.Now, c.logger)
	}
	return c, errors.Join(c.validate(), err)
}

func (c *config) fromEnvironment() {
	c.url = cmp.Or(c.url, os.Getenv(envURL))
	if c.apiKey == "" && c.keyPath == "" {
		if c.apiKey = os.Getenv(envAPIKey); c.apiKey == "" {
			c.keyPath = os.Getenv(envAPIKeyFile)
		}
	}
	c.apiKey = strings.TrimSpace(c.apiKey) // a key read from a file may end in a newline
}

func (c *config) setDefaults() {
	setDefault(&c.retry.Tries, triesDefault)
	setDefault(&c.retry.DelayMin, delayMinDefault)
	setDefault(&c.retry.DelayMax, max(delayMaxDefault, c.retry.DelayMin))
	setDefault(&c.timeout, timeoutDefault)
	setDefault(&c.batching.ItemsMax, itemsMaxDefault)
	c.adaptiveSenders = c.batching.Senders == 0
	setDefault(&c.batching.Senders, sendersDefault)
	setDefault(&c.journalBytes, journalDefault)
	setDefault(&c.closeTimeout, closeDefault)
	c.observeLog = cmp.Or(c.logger, slog.Default())
	setDefault(&c.logger, slog.New(slog.DiscardHandler))
}

func setDefault[T comparable](v *T, d T) {
	var zero T
	if *v == zero {
		*v = d
	}
}

func (c *config) validate() error {
	var errs []error
	check := func(bad bool, format string, args ...any) {
		if bad {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(c.retry.Tries < 1 || c.retry.Tries > triesMax, "retry tries must be 1-%d", triesMax)
	check(c.retry.DelayMin < 0 || c.retry.DelayMax < c.retry.DelayMin, "minimum retry delay must be between 0 and the maximum delay")
	check(c.timeout < 0, "timeout must be positive")
	check(c.batching.ItemsMax < 1 || c.batching.ItemsMax > itemsMaxDefault, "batch size must be 1-%d", itemsMaxDefault)
	check(c.batching.Senders < 1 || c.batching.Senders > sendersMax, "batch senders must be 1-%d", sendersMax)
	check(c.failure > FailOpen, "unknown failure policy")
	check(c.cacheBytes < 0, "memory size must not be negative")
	check(c.journalBytes < 0, "journal size must not be negative")
	check(c.closeTimeout < 0, "close timeout must be positive")
	check(c.hedgeDelay < 0, "hedging delay must not be negative")
	check(strings.ContainsFunc(c.apiKey, invalidKeyRune), "API key must be printable ASCII without spaces")
	check(len(c.worker) > workerBytesMax || !utf8.ValidString(c.worker) || strings.ContainsRune(c.worker, 0),
		"worker name must be at most %d bytes of UTF-8 without NUL", workerBytesMax)
	if c.transport == nil {
		u, err := url.Parse(c.url)
		check(err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https"),
			"URL must be http(s)://host:port; pass it as an argument or set %s", envURL)
		check(c.apiKey == "" && c.keyPath == "", "API key is missing; use WithAPIKey, WithAPIKeyFile, %s or %s", envAPIKey, envAPIKeyFile)
	}
	return errors.Join(errs...)
}

func invalidKeyRune(r rune) bool { return r < '!' || r > '~' }
