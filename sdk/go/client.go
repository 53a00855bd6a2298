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
	"github.com/warifu/warifu/sdk/go/internal/holding"
)

// protocolVersion is the only one this client speaks.
const protocolVersion = 1

// The calls, as errors name them.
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
	rpc     warifuv1connect.ClaimServiceClient
	retry   RetryPolicy
	timeout time.Duration
	log     *slog.Logger
	tracer  trace.Tracer // nil: none
	worker  string

	claims    *batcher[claimItem, *warifuv1.BatchClaimResult]
	completes *batcher[completeItem, *warifuv1.BatchCompleteResult]
	extends   *batcher[extendItem, *warifuv1.ExtendResult]

	policies *policies
	breaker  *breaker.Breaker
	pending  *resender // of completions
	releases *resender

	abandoned abandonedTable

	// What only claims of FAIL_OPEN consumers use.
	memory      *recent
	holding     *holding.Table
	denied      *holding.Table // keys that the server recently declined to grant
	unprotected *unprotected
	reconciler  *reconciler
	onResponse  func() // lets the transport notify the reconciler that the server is reachable

	deadlines deadlines
	keepers   sync.Pool // of *keeper whose timer never fired
	budget    *budget
	hedging   time.Duration
	open      *gate
	senders   sync.WaitGroup
	idle      func() // closes idle connections; nil when they are not ours

	closing  sync.Once
	patience time.Duration // of Close
	closed   error
}

// New returns a client for the server at url, such as "http://127.0.0.1:8080". If
// url is empty, New reads WARIFU_URL. Without [WithAPIKey], it reads WARIFU_API_KEY.
// The error lists all invalid arguments.
//
// New does not contact the server. However, if the journal (see [WithJournal]) holds
// unreconciled runs, the client starts reconciling them in the background.
func New(url string, opts ...Option) (*Client, error) {
	cfg, err := newConfig(url, opts)
	if err != nil {
		return nil, fmt.Errorf("warifu: new client: %w", err)
	}
	c := &Client{
		retry: cfg.retry, timeout: cfg.timeout, log: cfg.logger, tracer: cfg.tracer, budget: newBudget(cfg.retry.DelayMax),
		hedging: cfg.hedging, patience: cfg.closing, open: newGate(), worker: cfg.worker,
	}
	if err := c.prepare(&cfg); err != nil {
		return nil, fmt.Errorf("warifu: new client: %w", err)
	}
	c.rpc = warifuv1connect.NewClaimServiceClient(connect.NewClient(c.transport(&cfg), interceptors(&cfg)...))
	c.policies = newPolicies(c, &cfg)
	c.pending, c.releases = newResender(c), newResender(c)
	c.releases.releasing = true
	c.claims = newBatcher(c, &cfg, opClaim, c.sendClaims)
	c.claims.orphan = c.returnOrphan
	c.completes = newBatcher(c, &cfg, opComplete, c.sendCompletes)
	c.extends = newBatcher(c, &cfg, opExtend, c.sendExtends)
	if c.unprotected.unsettled.Load() > 0 {
		c.reconciler.wake()
	}
	return c, nil
}

// prepare makes what claims need when nobody can be asked.
func (c *Client) prepare(cfg *config) (err error) {
	if c.breaker, err = breaker.New(breaker.Config{Clock: time.Now}); err != nil {
		return err
	}
	if c.memory, err = newRecent(cfg.memory); err != nil {
		return err
	}
	if c.holding, err = holding.New(time.Now); err != nil {
		return err
	}
	if c.denied, err = holding.New(time.Now); err != nil {
		return err
	}
	c.reconciler = newReconciler(c, cfg.reconciled)
	c.onResponse = c.reconciler.heard
	if c.unprotected, err = newUnprotected(cfg); err != nil {
		return err
	}
	c.recollect()
	return nil
}

// Close waits for calls in flight, including handlers run by Do. New calls return
// [ErrClosed]. To close sooner, cancel the contexts of those calls first.
//
// Close then resends pending completions and releases and reconciles unprotected runs,
// each for up to the [WithCloseTimeout] duration. It returns an [*UnrecordedError] if
// completions remain and a [*JournaledError] if runs remain. Repeated calls return
// the same error.
func (c *Client) Close() error {
	c.closing.Do(func() {
		c.open.close()
		unrecorded := c.pending.close(c.patience)
		c.deadlines.close()
		c.policies.stop()
		c.reconciler.stop()
		c.senders.Wait() // of callers that left early, who keeps policies, and who reconciles
		// Releases come after the senders, which may add some. Losing one repeats no effect.
		if left, ok := errors.AsType[*UnrecordedError](c.releases.close(c.patience)); ok {
			c.log.Warn("warifu: releases were not recorded; their leases will expire", "count", len(left.Grants), "error", left.cause)
		}
		c.closed = c.closeUnprotected(c.patience)
		if unrecorded != nil {
			c.closed = errors.Join(unrecorded, c.closed)
		}
		if c.idle != nil {
			c.idle()
		}
	})
	return c.closed
}

// gate counts the calls under way and, once closed, lets no more begin.
type gate struct {
	state atomic.Int64 // twice the calls under way, plus 1 when closed
	once  sync.Once
	empty chan struct{}
}

func newGate() *gate { return &gate{empty: make(chan struct{})} }

func (g *gate) enter() bool {
	if g.state.Add(2)&1 == 0 {
		return true
	}
	g.exit()
	return false
}

func (g *gate) exit() {
	if g.state.Add(-2) == 1 {
		g.once.Do(func() { close(g.empty) })
	}
}

// alone reports whether exactly one call is under way.
func (g *gate) alone() bool { return g.state.Load()>>1 == 1 }

// close waits for the calls under way.
func (g *gate) close() {
	if g.state.Or(1)&^1 == 0 {
		g.once.Do(func() { close(g.empty) })
	}
	<-g.empty
}
