package warifu

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/internal/breaker"
	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/streams"
)

const protocolVersion = 1

// Values of Error.Op.
const (
	opClaim    = "claim"
	opComplete = "complete"
	opExtend   = "extend"
	opRelease  = "release"
	opLookup   = "lookup"
	opPolicy   = "policy"
	opDo       = "do"

	opReconcile = "reconcile"
)

// Client is a connection to one Warifu server on behalf of one tenant. It is safe
// for concurrent use. Share one Client, because it batches concurrent calls.
type Client struct {
	provideHooks

	rpc     warifuv1connect.ClaimServiceClient
	retry   RetryPolicy
	timeout time.Duration
	log     *slog.Logger
	tracer  trace.Tracer // nil if tracing is off
	worker  string

	claims    *batcher[claimItem, *warifuv1.BatchClaimResult]
	completes *batcher[completeItem, *warifuv1.BatchCompleteResult]
	extends   *batcher[extendItem, *warifuv1.ExtendResult]

	policies *policyCache
	breaker  *breaker.Breaker
	pending  *resender // resends completions that the server has not acknowledged
	releases *resender

	abandoned *abandoner
	observer  *observer // nil unless the client is in observe mode

	// State for failing open.
	completed   *completedCache
	leases      *leases.Table
	denied      *leases.Table // events that must not fail open, because the server recently declined to grant them
	unprotected *unprotectedRuns
	reconciler  *reconciler
	onResponse  func() // lets the transport notify the reconciler that the server is reachable

	deadlines  deadlines
	renewers   sync.Pool // reusable *leaseRenewer values, from handlers that needed no renewal
	budget     *retryBudget
	hedgeDelay time.Duration
	gate       *callGate
	background sync.WaitGroup
	closeIdle  func()             // nil if the application owns the connections
	streams    *streams.Transport // likewise

	closing closeState
}

// New returns a client for the server at url, such as "http://127.0.0.1:8080". If
// url is empty, New reads WARIFU_URL. Without [WithAPIKey] or [WithAPIKeyFile], it reads
// WARIFU_API_KEY or WARIFU_API_KEY_FILE. The error lists all invalid arguments.
//
// New does not contact the server. However, if the journal (see [WithJournal]) holds
// unreconciled runs, the client starts reconciling them in the background.
func New(url string, opts ...Option) (*Client, error) {
	cfg, err := newConfig(url, opts)
	if err != nil {
		return nil, fmt.Errorf("warifu: new client: %w", err)
	}
	c := &Client{
		retry: cfg.retry, timeout: cfg.timeout, log: cfg.logger, tracer: cfg.tracer, budget: newRetryBudget(cfg.retry.DelayMax, cfg.timeout),
		hedgeDelay: cfg.hedgeDelay, gate: newCallGate(), worker: cfg.worker,
		closing: closeState{timeout: cfg.closeTimeout},
	}
	if err := c.initFailurePolicy(&cfg); err != nil {
		return nil, fmt.Errorf("warifu: new client: %w", err)
	}
	c.rpc = warifuv1connect.NewClaimServiceClient(connect.NewClient(c.newTransport(&cfg), interceptors(&cfg)...))
	c.policies = newPolicyCache(c, &cfg)
	c.pending = newResender(c.completionPolicy())
	c.releases = newResender(c.releasePolicy())
	c.abandoned = newAbandoner(c)
	c.claims = newBatcher(c, &cfg, opClaim, c.sendClaims)
	c.claims.onOrphan = c.abandonOrphan
	c.completes = newBatcher(c, &cfg, opComplete, c.sendCompletes)
	c.extends = newBatcher(c, &cfg, opExtend, c.sendExtends)
	if c.streams != nil && cfg.adaptiveSenders {
		c.claims.lane = newSharedLane(c)
		c.completes.lane = c.claims.lane
	}
	if cfg.observe {
		c.observer = newObserver(c, cfg.observeLog)
	}
	if c.unprotected.unreconciled.Load() > 0 {
		c.reconciler.wake()
	}
	return c, nil
}

func (c *Client) initFailurePolicy(cfg *config) (err error) {
	if c.breaker, err = breaker.New(breaker.Config{Clock: time.Now, Confirm: true}); err != nil {
		return err
	}
	if c.completed, err = newCompletedCache(cfg.cacheBytes); err != nil {
		return err
	}
	if c.leases, err = leases.New(time.Now); err != nil {
		return err
	}
	if c.denied, err = leases.New(time.Now); err != nil {
		return err
	}
	c.reconciler = newReconciler(c, cfg.onReconciled)
	c.onResponse = c.reconciler.queue.Recovered
	if c.unprotected, err = openUnprotectedRuns(cfg); err != nil {
		return err
	}
	c.loadJournal()
	return nil
}
