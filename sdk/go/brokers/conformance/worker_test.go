package conformance

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

const (
	workerEnv = "WARIFU_TEST_WORKER"
	// exitConfig is a worker's exit code after a configuration error.
	exitConfig = 78
	// crashAfter is the default pass through its crash point at which a worker kills itself.
	crashAfter  = 5
	concurrency = 8
)

// workerConfig is also read by sdk/typescript/test/consumer/worker.mjs.
type workerConfig struct {
	Source   source
	Worker   string
	Ledger   string
	Database string // selects the inbox
	Crash    string // "before-effect", "after-effect" or "before-ack"
	IDSource string // "position", "header", "wrong", "decoder", or "" for the body
	IDPrefix string // keeps the positions and headers of different queues apart
	Tuning   tuning
}

// tuning holds a worker's consumer settings and its injected faults.
type tuning struct {
	Consumer                     string
	MaxAttempts, Concurrency     int
	HandlerTimeout, DrainTimeout time.Duration
	RetryPeriod                  time.Duration
	SingleActive                 bool
	NoOrderChoice                bool   // leaves out UnorderedAcrossWorkers, which other workers without SingleActive set
	Gate                         string // a file; while it exists, events with Gated set fail
	// Outage is a file. While it exists, the handler fails with the kind of error that it names.
	Outage string
	// Replay makes the worker replay dead letters and exit.
	Replay *consumer.ReplayOptions
	// BatchSize selects a batch handler, which waits while the file Hold exists.
	BatchSize  int
	BatchWait  time.Duration
	Hold       string
	CrashAfter int // replaces crashAfter
}

// typeScriptWorker returns the command of the TypeScript worker. The tests start it hundreds of
// times, and Node loads a bundle much faster than the modules of the SDK and the broker clients.
var typeScriptWorker = sync.OnceValues(func() ([]string, error) {
	sdk, dir := filepath.Join(repository, "sdk/typescript"), filepath.Join(scratch, "worker")
	bundle := command(nil, filepath.Join(sdk, "node_modules/.bin/rolldown"), "test/consumer/worker.mjs", "--platform", "node", "--dir", dir,
		"--entry-file-names", "[name].mjs", "--chunk-file-names", "[name]-[hash].mjs", "--external", "@platformatic/wasm-utils")
	bundle.Dir = sdk
	err := errors.Join(run(bundle), os.Symlink(filepath.Join(sdk, "node_modules"), filepath.Join(dir, "node_modules")))
	// A worker ends before optimized code or a growing heap would pay off.
	return []string{"node", "--no-opt", "--single-threaded-gc", "--min-semi-space-size=16", filepath.Join(dir, "worker.mjs")}, err
})

// worker is the test binary run as a consumer process. It appends what it does to the ledger
// file, which the test reads.
type worker struct {
	workerConfig
	ledger *os.File
	passes atomic.Int32
}

func runWorker(config string) int {
	w := &worker{}
	err := json.Unmarshal([]byte(config), &w.workerConfig)
	if err == nil {
		err = w.run()
	}
	if err == nil {
		return 0
	}
	fmt.Fprintln(os.Stderr, err)
	if errors.Is(err, consumer.ErrConfig) {
		return exitConfig
	}
	return 1
}

func (w *worker) run() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if w.ledger, err = os.OpenFile(w.Ledger, os.O_APPEND|os.O_WRONLY, 0); err != nil {
		return err
	}
	broker, _, err := w.Source.open()
	if err != nil {
		return err
	}
	handler, err := w.handler(ctx)
	if err != nil {
		return err
	}
	cfg := consumer.Config{
		Name: w.Tuning.Consumer, Broker: recordingBroker{broker, w}, ID: consumer.JSONField("/id"), Handler: handler,
		Concurrency: cmp.Or(w.Tuning.Concurrency, concurrency), MaxAttempts: w.Tuning.MaxAttempts, RetryDelay: 50 * time.Millisecond, ParkDelay: time.Second,
		HandlerTimeout: w.Tuning.HandlerTimeout, DrainTimeout: w.Tuning.DrainTimeout, RetryPeriod: w.Tuning.RetryPeriod,
		BatchSize: w.Tuning.BatchSize, BatchWait: w.Tuning.BatchWait,
		Skip: func(m *consumer.Message) bool { return m.Header("skip") != "" },
	}
	cfg.UnorderedAcrossWorkers = !w.Tuning.SingleActive && !w.Tuning.NoOrderChoice
	if w.Tuning.SingleActive {
		cfg.SingleActive = &consumer.SingleActive{}
		if cfg.SingleActive.Client, err = warifu.New(""); err != nil {
			return err
		}
	}
	switch w.IDSource {
	case "wrong":
		cfg.ID = consumer.JSONField("/wrong")
	case "decoder":
		cfg.ID = func(m *consumer.Message) (string, error) {
			if fault, _ := consumer.JSONField("/fault")(m); fault == "decode" {
				_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
				select {}
			}
			return consumer.JSONField("/id")(m)
		}
	case "position":
		cfg.ID = func(m *consumer.Message) (string, error) { return w.IDPrefix + position(m), nil }
		cfg.Digests = func(m *consumer.Message) ([]warifu.Digest, error) {
			return []warifu.Digest{digest.Raw([]byte(position(m)))}, nil
		}
	case "header":
		cfg.ID = func(m *consumer.Message) (string, error) {
			id, err := consumer.Header("id")(m)
			return w.IDPrefix + id, err
		}
	}
	c, err := consumer.New(cfg)
	if err != nil {
		return err
	}
	if w.Tuning.Replay == nil {
		return c.Run(ctx)
	}
	r, err := c.Replay(ctx, *w.Tuning.Replay)
	return errors.Join(err, w.record("replay", fmt.Sprintf("replayed=%d,failed=%d,kept=%d", r.Replayed, r.Failed, r.Kept)))
}

func (w *worker) handler(ctx context.Context) (consumer.Handler, error) {
	if w.Database == "" {
		client, err := warifu.New("")
		if w.Tuning.BatchSize > 0 {
			return consumer.ServiceBatch(client, w.serviceBatch), err
		}
		return consumer.Service(client, func(_ context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			_ = w.record("granted", g.EventID)
			return w.handle(m, func(id string) error {
				// A worker that was descheduled past its lease must not act.
				if time.Now().After(g.LeaseUntil) {
					return errors.New("the lease has expired")
				}
				return w.record("effect", id)
			})
		}), err
	}
	pool, err := pgxpool.New(ctx, w.Database)
	if err != nil {
		return nil, err
	}
	in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
	if w.Tuning.BatchSize > 0 {
		return consumer.InboxBatch(in, sqltx.PostgresDB(pool), w.inboxBatch), err
	}
	return consumer.Inbox(in, sqltx.PostgresDB(pool), func(ctx context.Context, m *consumer.Message, tx pgx.Tx) (warifu.Completion, error) {
		return w.handle(m, func(id string) error {
			_, err := tx.Exec(ctx, "INSERT INTO effects (id) VALUES ($1)", id)
			return err
		})
	}), err
}

func (w *worker) handle(m *consumer.Message, effect func(id string) error) (warifu.Completion, error) {
	var e event
	if err := json.Unmarshal(m.Body, &e); err != nil || e.Poison {
		return warifu.Completion{}, warifu.Retryable(errors.New("poison"))
	}
	if err := w.injectFault(&e); err != nil {
		return warifu.Completion{}, err
	}
	time.Sleep(time.Duration(e.SleepMs) * time.Millisecond)
	w.passCrashPoint("before-effect")
	err := effect(e.ID)
	w.passCrashPoint("after-effect")
	if e.FailAfterEffect {
		err = errors.New("timeout after the effect")
	}
	return warifu.Completion{}, err
}

// injectFault fails, crashes or hangs the handler, as the event and the tuning files specify.
func (w *worker) injectFault(e *event) error {
	if _, err := os.Stat(w.Tuning.Gate); e.Gated && err == nil {
		return warifu.Retryable(errors.New("the gate is closed"))
	}
	if kind, err := os.ReadFile(w.Tuning.Outage); err == nil {
		_ = w.record("failed", e.ID)
		if err = errors.New("the database is down"); string(kind) == "unavailable" {
			return consumer.Unavailable(err)
		}
		return warifu.Retryable(err)
	}
	if e.Fault == "" || w.Tuning.Replay != nil {
		return nil
	}
	_ = w.record(e.Fault, e.ID)
	switch e.Fault {
	case "bug":
		return consumer.Permanent(errors.New("bug"))
	case "crash":
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
	select {}
}

// passCrashPoint kills the worker if this is its configured crash point and it has passed it often enough.
func (w *worker) passCrashPoint(point string) {
	if point == w.Crash && int(w.passes.Add(1)) >= cmp.Or(w.Tuning.CrashAfter, crashAfter) {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	}
}

// record appends one line. A single write survives kill -9.
func (w *worker) record(kind, subject string) error {
	_, err := fmt.Fprintln(w.ledger, kind, subject, w.Worker)
	return err
}

// recordingBroker writes each delivery to the ledger, and then "parked" if the message was moved
// to the retry queue, or else "settled" when it is acknowledged.
type recordingBroker struct {
	consumer.Broker
	worker *worker
}

func (b recordingBroker) Connect(ctx context.Context, sub consumer.Subscription) (consumer.Session, error) {
	s, err := b.Broker.Connect(ctx, sub)
	_ = b.worker.record("connected", "-")
	return recordingSession{s, b.worker}, err
}

type recordingSession struct {
	consumer.Session
	worker *worker
}

func (s recordingSession) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	return s.Session.Fetch(ctx, limit, func(d consumer.Delivery) {
		r := &recordingReceipt{Receipt: d.Receipt, worker: s.worker, message: d.Message.Header(consumer.HeaderEventID), outcome: "settled"}
		_ = s.worker.record("delivered", r.message)
		_ = s.worker.record("count", fmt.Sprintf("%d/%d", d.Count, d.Limit))
		d.Receipt = r
		deliver(d)
	})
}

type recordingReceipt struct {
	consumer.Receipt
	worker           *worker
	message, outcome string
}

func (r *recordingReceipt) Forward(ctx context.Context, to consumer.Destination, headers map[string]string) error {
	if r.outcome = "settled"; to == consumer.Parking {
		r.outcome = "parked"
	}
	return r.Receipt.Forward(ctx, to, headers)
}

// Ack writes first: after a crash between the two steps, the broker would not redeliver.
func (r *recordingReceipt) Ack(ctx context.Context, result *warifu.Stored) error {
	r.worker.passCrashPoint("before-ack")
	return errors.Join(r.worker.record(r.outcome, r.message), r.Receipt.Ack(ctx, result))
}
