package simulation

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// This file simulates the application: worker processes with a real SDK client, and their handler.

var (
	errHandler  = errors.New("the handler failed")
	errDatabase = errors.New("the database is down")
)

// runWorker is an application process with one Warifu client.
func runWorker(p *process) (err error) {
	sim, s := p.sim, p.service
	log := slog.New(slog.NewTextHandler(logWriter{p}, &slog.HandlerOptions{Level: slog.LevelWarn}))
	p.deployment = *p.deployed.Load()
	sim.ledger.workerStarted(p)
	opts := []warifu.Option{
		warifu.WithAPIKey(sim.operator.workerKey.Load().secret), warifu.WithLogger(log), warifu.WithWorker(p.id),
		warifu.WithReconciled(func(r warifu.Reconciled) { sim.ledger.reconciled(p, &r) }), warifu.WithObserve(p.observes),
	}
	if s.fileJournal {
		opts = append(opts, warifu.WithJournal(p.dir, 0))
	}
	if s.openAtStart {
		opts = append(opts, warifu.WithFailurePolicy(warifu.FailOpen))
	}
	client, err := warifu.New(sim.network.warifuURL(p), opts...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	return map[entry]func(*warifu.Client, *slog.Logger) error{
		viaQueue: p.consume, viaMiddleware: p.serveMiddleware, viaProxy: p.serveProxy, viaCaller: p.serveCallers,
	}[s.entry](client, log)
}

func (p *process) consume(client *warifu.Client, log *slog.Logger) error {
	cfg := consumer.Config{
		Name: p.consumer, Broker: adapter{p.sim.brokers[p.service], p}, ID: consumer.MessageID(), Logger: log,
		HandlerTimeout: p.service.handlerTimeout,
		Handler: consumer.Service(client, func(ctx context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			e := p.sim.ledger.event(strings.TrimSpace(string(m.Body)))
			p.sim.ledger.handling(e, g.AttemptID, m.Raw.(metadata).delivery)
			acted, err := p.handle(ctx, e, g.Fence, g.AttemptID)
			if errors.Is(err, errDatabase) && p.service.marksUnavailable {
				err = consumer.Unavailable(err)
			} else if !acted {
				err = warifu.Retryable(err)
			}
			return warifu.Completion{Body: []byte(e.name)}, err
		}, p.claimOptions()...),
	}
	if s := p.service; s.batchSize > 0 {
		cfg.Handler = consumer.ServiceBatch(client, p.handleBatch, p.claimOptions()...)
		cfg.BatchSize, cfg.BatchWait, cfg.Concurrency = s.batchSize, s.batchWait, s.concurrency
	}
	if p.service.retryPeriod != retryPeriodDefault {
		cfg.RetryPeriod = p.service.retryPeriod
	}
	if p.service.brokerIDs {
		cfg.ID = func(m *consumer.Message) (string, error) { return strconv.Itoa(m.Raw.(metadata).sequence), nil }
	}
	if p.service.eventTimes {
		cfg.Time = func(m *consumer.Message) (time.Time, error) { return time.Parse(time.RFC3339Nano, m.Header("time")) }
	}
	if p.wrongID = p.sim.wrongID.active() && p.service == p.sim.plan.queueService() && !p.service.brokerIDs; p.wrongID {
		cfg.ID = consumer.Header("missing")
	}
	c, err := consumer.New(cfg)
	if err != nil {
		return err
	}
	var replays sync.WaitGroup
	defer replays.Wait()
	defer p.drain()
	replays.Go(func() {
		for !p.wrongID && sleep(p.serving, time.Minute) {
			if p.sim.brokers[p.service].hasReplayable() {
				_, _ = c.Replay(p.serving, consumer.ReplayOptions{}) // what fails waits for the next round
			}
		}
	})
	return c.Run(p.serving)
}

// handle is the application's code. Its effect is an entry in the ledger, halfway through
// the work. The fencing token is 0 in an unprotected or observed run.
func (p *process) handle(ctx context.Context, e *event, fence int64, attempt string) (acted bool, err error) {
	if p.exited() {
		return false, context.Canceled
	}
	ledger := p.sim.ledger
	r, earlier := ledger.begin(e, p, fence, attempt)
	result := interrupted
	defer func() {
		ledger.end(r, result)
		p.trapOutcome(result)
	}()
	given := ctx
	defer context.AfterFunc(given, func() {
		if !p.exited() {
			ledger.cancelled(r, context.Cause(given))
		}
	})()
	if !e.cancelable {
		ctx = p.life
	}
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	defer context.AfterFunc(p.life, kill)() // the loop of a killed process would let the handler drain
	if len(e.steps) > 0 {
		result = failed // after a panic
		err = stepHandler{p, r, func(d time.Duration) bool { return sleep(ctx, d) && p.awake() }}.runSteps(given)
		result = stepOutcome(err)
		return !warifu.IsRetryable(err), err
	}
	fails := earlier < e.failures
	if !sleep(ctx, e.work/2) || !p.awake() {
		return false, context.Canceled
	}
	if p.service.entry == viaQueue && p.sim.databaseDown.active() {
		result = failed
		return false, errDatabase
	}
	if fails && e.failure == hangs {
		sleep(ctx, hangTime)
	}
	if fails && (e.failure == failsBeforeEffect || e.failure == hangs) {
		result = failed
		return false, errHandler
	}
	ledger.effect(r)
	if e.failure == killsAfterEffect {
		p.crash()
		<-p.life.Done()
	}
	if !sleep(ctx, e.work/2) || !p.awake() {
		return true, context.Canceled
	}
	if !fails {
		result = succeeded
		return true, nil
	}
	if result = failed; e.failure == panicsAfterEffect {
		panic(errHandler)
	}
	return true, errHandler
}
