package warifu

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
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

	closeOnce    sync.Once
	closeTimeout time.Duration
	closeErr     error

	defaultCloseTimeout bool
	closeDeadline       atomic.Pointer[time.Time] // see clientHooks.CloseBy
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
		hedgeDelay: cfg.hedgeDelay, closeTimeout: cfg.closeTimeout, gate: newCallGate(), worker: cfg.worker,
		defaultCloseTimeout: cfg.closeTimeout == closeDefault,
	}
	if err := c.initFailurePolicy(&cfg); err != nil {
		return nil, fmt.Errorf("warifu: new client: %w", err)
	}
	c.rpc = warifuv1connect.NewClaimServiceClient(connect.NewClient(c.newTransport(&cfg), interceptors(&cfg)...))
	c.policies = newPolicyCache(c, &cfg)
	c.pending, c.releases = newResender(c), newResender(c)
	c.releases.releasing, c.abandoned = true, newAbandoner(c)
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
	c.onResponse = c.reconciler.onResponse
	if c.unprotected, err = openUnprotectedRuns(cfg); err != nil {
		return err
	}
	c.loadJournal()
	return nil
}

// Close waits for calls in flight, including handlers run by Do. New calls return
// [ErrClosed]. To close sooner, cancel the contexts of those calls first.
//
// Close then resends pending completions and pending releases, and reconciles unprotected runs,
// each for up to the [WithCloseTimeout] duration. Abandoned attempts share the time of the
// completions, but get at least a second. It returns an [*UnrecordedError] if
// completions remain and a [*JournaledError] if runs remain. Repeated calls return
// the same error.
//
// In observe mode, Close resends reports in place of completions, and only logs those that remain.
//
// After a consumer loop has used most of its time to stop, Close takes only the rest of that time.
func (c *Client) Close() error {
	c.closeOnce.Do(func() {
		c.gate.close()
		deadline, limit := time.Now().Add(c.closeTimeout), c.closeLimit()
		if c.observer != nil {
			c.observer.close(limit.shorten(c.closeTimeout))
		}
		unrecorded := c.pending.close(limit.shorten(c.closeTimeout))
		c.deadlines.close()
		c.policies.stop()
		c.reconciler.stop()
		c.abandoned.stop()
		c.awaitBackground(limit) // batch senders, policy refreshers and the reconciler
		c.abandoned.flush(limit.shorten(max(time.Until(deadline), min(c.closeTimeout, abandonCloseMin))))
		c.awaitBackground(limit) // its fallbacks
		// Resend releases only now, because the background work may have queued more. A lost
		// release cannot make an effect repeat, so it is logged rather than returned as an error.
		if left, ok := errors.AsType[*UnrecordedError](c.releases.close(limit.shorten(c.closeTimeout))); ok {
			c.log.Warn("warifu: releases were not recorded; their leases will expire", "count", len(left.Grants), "error", left.cause)
		}
		c.closeErr = c.closeUnprotected(limit.shorten(c.closeTimeout))
		c.awaitBackground(limit) // reconciling also sends abandoned attempts
		if unrecorded != nil {
			c.closeErr = errors.Join(unrecorded, c.closeErr)
		}
		if c.closeIdle != nil {
			c.closeIdle()
		}
	})
	return c.closeErr
}

// callGate counts calls in flight and rejects new ones once it is closed.
type callGate struct {
	state atomic.Int64 // twice the number of calls in flight, plus 1 when closed
	once  sync.Once
	empty chan struct{}
}

func newCallGate() *callGate { return &callGate{empty: make(chan struct{})} }

func (g *callGate) enter() bool {
	if g.state.Add(2)&1 == 0 {
		return true
	}
	g.exit()
	return false
}

func (g *callGate) exit() {
	if g.state.Add(-2) == 1 {
		g.once.Do(func() { close(g.empty) })
	}
}

func (g *callGate) callers() int64 { return g.state.Load() >> 1 }

// close waits for the calls in flight.
func (g *callGate) close() {
	if g.state.Or(1)&^1 == 0 {
		g.once.Do(func() { close(g.empty) })
	}
	<-g.empty
}
