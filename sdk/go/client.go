package warifu

import (
	"fmt"
	"log/slog"
	"sync"

	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/sdk/go/internal/detach"
	"github.com/warifu/warifu/sdk/go/internal/transport"
)

const protocolVersion = 1

// Values of Error.Op.
const (
	opClaim    = transport.OpClaim
	opComplete = transport.OpComplete
	opExtend   = "extend"
	opRelease  = "release"
	opLookup   = transport.OpLookup
	opPolicy   = "policy"
	opDo       = "do"
	opStep     = "step"
	opSave     = "save"

	opReconcile = "reconcile"
)

// Client is a connection to one Warifu server on behalf of one tenant. It is safe
// for concurrent use. Share one Client, because it batches concurrent calls.
type Client struct {
	provideHooks //nolint:unused // other packages use it through hooks.Of

	log      *slog.Logger
	tracer   trace.Tracer // nil if tracing is off
	worker   string
	requests *requester

	// What decides claims during an outage.
	policies    *policyCache
	local       *localState
	unprotected *unprotectedRuns

	unsavedSteps unsavedSteps

	// What resends in the background. Each has a resend.Queue.
	pending    *resender // completions that the server has not acknowledged
	releases   *resender
	stepSaves  *resender
	abandoned  *abandoner
	reconciler *reconciler
	observer   *observer // nil unless the client is in observe mode

	deadlines  detach.Deadlines
	renewers   sync.Pool // reusable *leaseRenewer values, from handlers that needed no renewal
	gate       *callGate
	background sync.WaitGroup // batch senders, policy refreshes, hedged requests and fallback releases
	closing    closeState
}

// New returns a client for the server at url, such as "http://127.0.0.1:8080". If
// url is empty, New reads WARIFU_URL. Without [WithAPIKey] or [WithAPIKeyFile], it reads
// WARIFU_API_KEY or WARIFU_API_KEY_FILE. The error lists all invalid arguments.
//
// New does not contact the server. However, if the journal (see [WithJournal]) holds
// unreconciled runs, the client starts reconciling them in the background.
func New(url string, opts ...Option) (*Client, error) {
	c, err := newClient(url, opts)
	if err != nil {
		return nil, fmt.Errorf("warifu: new client: %w", err)
	}
	return c, nil
}

func newClient(url string, opts []Option) (*Client, error) {
	cfg, err := newConfig(url, opts)
	if err != nil {
		return nil, err
	}
	c := &Client{log: cfg.logger, tracer: cfg.tracer, worker: cfg.worker, gate: newCallGate(), closing: closeState{timeout: cfg.closeTimeout}}
	c.pending = newResender(c.completionPolicy())
	c.releases = newResender(c.releasePolicy())
	c.stepSaves = newResender(c.stepPolicy())
	c.abandoned = newAbandoner(c)
	c.reconciler = newReconciler(c, cfg.onReconciled)
	if cfg.observe {
		c.observer = newObserver(c, cfg.observeLog)
	}
	if c.requests, err = newRequester(&cfg, c.gate.callers, &c.background, c.reconciler.queue.Recovered); err != nil {
		return nil, err
	}
	c.requests.claims.OnOrphan = c.abandonOrphan
	c.policies = newPolicyCache(c, &cfg)
	if c.local, err = newLocalState(cfg.cacheBytes); err != nil {
		return nil, err
	}
	if c.unprotected, err = openUnprotectedRuns(&cfg); err != nil { // last, because nothing else needs closing after an error
		return nil, err
	}
	c.loadJournal()
	if c.unprotected.unreconciled.Load() > 0 {
		c.reconciler.wake()
	}
	return c, nil
}
