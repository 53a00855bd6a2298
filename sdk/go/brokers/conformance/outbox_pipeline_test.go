package conformance

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// The outbox is a table of events that a relay publishes. A row's state is 0 while it waits and 2
// once it is parked, which means that the relay has given up on it. The consumer's inbox records each
// event in the same transaction as its effect, a row in the ledger table.

// The test cuts the database off from the relay and the worker, while one event keeps
// failing, another hangs its handler and a third cannot be published.
func TestOutboxToInboxAppliesEventsOnceInOrderThroughAnOutage(t *testing.T) {
	// Each pipeline has its own database connections, and the server's are limited.
	running := make(chan struct{}, 3)
	forEachTarget(t, goTargets, func(t *testing.T, g target) {
		running <- struct{}{}
		t.Cleanup(func() { <-running })
		const healthy = 120
		p := newOutboxPipeline(t, g)
		p.writeHealthy(0, healthy/2)
		p.start()
		p.await("the hung and the failing handler", p.badEventsHaveRun)
		p.down.Store(true)
		p.writeHealthy(healthy/2, healthy)
		p.await("the outage to be noticed", func() bool { return p.relay.Stats().Failures >= 4 && p.loop.Stats().Paused > 0 })
		p.down.Store(false)
		p.await("the healthy events", func() bool { return len(p.ledger()) >= healthy && p.loop.Stats().DeadLettered >= 2 })

		// A relay that crashes before it records a batch publishes it again.
		p.await("the relay", p.published)
		must(p.box.pool.Exec(t.Context(), "UPDATE warifu_outbox SET state = 0 WHERE order_key = 'key-5'"))(t)
		p.await("the duplicates", func() bool { return p.published() && p.backlog() == 0 && p.loop.Stats().InFlight == 0 })
		p.stop()

		// Event n is number n/orderKeyCount of key n%orderKeyCount.
		ledger, next := p.ledger(), map[int]int{}
		for _, n := range ledger {
			if n/orderKeyCount != next[n%orderKeyCount] || len(ledger) != healthy {
				t.Fatalf("at event %d, the ledger has a gap, a repeat or a wrong order: %v", n, ledger)
			}
			next[n%orderKeyCount]++
		}
		var dead []string
		for _, m := range fetch(t, p.dead, p.deadLetters()) {
			dead = append(dead, m.Header(consumer.HeaderEventID))
		}
		// The outage can make the relay publish them twice.
		if slices.Sort(dead); !slices.Equal(slices.Compact(dead), []string{"hang", "poison"}) {
			t.Errorf("dead letters = %v, want hang and poison", dead)
		}
	})
}

// This compares the live heap of the relay and the loop behind a backlog and
// one ten times as long. The backlog waits behind a hung handler, a poison event and a parked
// event. The smaller one already exceeds the number of messages that the loop may hold.
func BenchmarkOutboxMemory(b *testing.B) {
	for _, g := range publisherTargets {
		if g.adapter == "sqs" {
			continue // moto is too slow for these backlogs
		}
		var small float64
		for _, size := range []int{6000, 60_000} {
			b.Run(fmt.Sprint(g.adapter, "/", size), func(b *testing.B) {
				peak := pipelinePeakHeap(b, g, size)
				if b.ReportMetric(peak, "MiB"); small == 0 {
					small = peak
				} else if b.ReportMetric(peak/small, "ratio"); peak > 1.5*small {
					b.Errorf("the peak heap grew from %.1f MiB to %.1f MiB, want at most 1.5 times", small, peak)
				}
			})
		}
	}
}

func pipelinePeakHeap(b *testing.B, g target, size int) (peak float64) {
	b.Helper()
	heap := func() float64 {
		runtime.GC()
		runtime.GC() // the first cycle only demotes pooled buffers
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc) / (1 << 20)
	}
	p := newOutboxPipeline(b, g)
	p.cfg.HandlerTimeout, p.cfg.MaxAttempts = 0, 1000
	p.cfg.OrderKey = func(m *consumer.Message) string { return m.Header("blocked-by") }
	for first := 0; first < size; first += 100 {
		events := slices.Repeat([]outbox.Event{{Key: "unpublishable", Topic: p.topic}}, 20)
		for n := range 100 {
			e := p.event(strconv.Itoa(first+n), n)
			e.Body, e.Headers = make([]byte, 1000), map[string]string{"blocked-by": "poison"}
			_, _ = rand.Read(e.Body)
			events = append(events, e)
		}
		p.box.write(b, events...)
	}
	// The backlog must not overtake the poison event, so mark it as skipped (state 3) at first.
	must(p.box.pool.Exec(b.Context(), "UPDATE warifu_outbox SET state = 3 WHERE length(body) = 1000"))(b)
	before := heap()
	p.start()
	p.await("the hung and the failing handler", p.badEventsHaveRun)
	must(p.box.pool.Exec(b.Context(), "UPDATE warifu_outbox SET state = 0 WHERE state = 3"))(b)
	sampleUntil := func(what string, done func() bool) {
		p.await(what, func() bool { peak = max(peak, heap()-before); return done() })
	}
	sampleUntil("the relay", func() bool { return p.relay.Stats().Sent >= uint64(size) })
	var held int64
	sampleUntil("the loop to fill", func() bool {
		time.Sleep(2 * time.Second)
		last := held
		held = p.loop.Stats().InFlight
		return held > 0 && held == last
	})
	p.down.Store(true)
	failures := p.relay.Stats().Failures
	sampleUntil("the outage", func() bool { return p.relay.Stats().Failures >= failures+4 })
	p.down.Store(false)
	b.ReportMetric(float64(held), "held")
	return peak
}

// outboxPipeline is an outbox, a relay, a broker, a consumer loop and an inbox with a ledger.
type outboxPipeline struct {
	*queue
	t     testing.TB
	box   testOutbox // the test's own connections, which the outage spares
	cfg   consumer.Config
	relay *outbox.Relay
	loop  *consumer.Consumer
	stop  func()

	down           atomic.Bool
	hangs, poisons atomic.Int64
}

func newOutboxPipeline(t testing.TB, g target) *outboxPipeline {
	t.Helper()
	// A redelivery after a missed keep-alive could change the order.
	p := &outboxPipeline{queue: newQueue(t, g, queueOptions{ackTimeout: time.Minute}), t: t, box: newOutbox(t)}
	if g.variant == "transactional" {
		p.TransactionalID = p.name
	}
	must(p.box.pool.Exec(t.Context(), must(inbox.DDL("postgres", ""))(t)+"CREATE TABLE ledger (position serial, event int)"))(t)
	// Start with a failing event, a hanging one, and a parked one that blocks a follower of its key.
	p.box.write(t, p.event("poison", 0), p.event("hang", 1), outbox.Event{Key: "unpublishable", Topic: p.topic})
	must(p.box.pool.Exec(t.Context(), "UPDATE warifu_outbox SET state = 2 WHERE order_key = 'unpublishable'"))(t)
	p.box.write(t, outbox.Event{Key: "unpublishable", Topic: p.topic})
	log := must(os.Create(t.TempDir() + "/log"))(t)
	t.Cleanup(func() {
		if check(t, log.Close()); t.Failed() {
			t.Logf("%.8000s", must(os.ReadFile(log.Name()))(t))
		}
	})
	p.cfg = consumer.Config{
		Name: "orders", Broker: p.broker(t), ID: consumer.Header(consumer.HeaderEventID), Time: consumer.HeaderTime(consumer.HeaderEventTime),
		Handler:     consumer.Inbox(must(inbox.New(inbox.Config{RedeliveryWindow: time.Hour}))(t), sqltx.PostgresDB(p.pool(5)), p.handle),
		Concurrency: 4, MaxAttempts: 3, RetryDelay: 50 * time.Millisecond, HandlerTimeout: 2 * time.Second, DrainTimeout: time.Second,
		Logger: slog.New(slog.NewTextHandler(log, nil)), UnorderedAcrossWorkers: true,
	}
	return p
}

func (p *outboxPipeline) event(id string, key int) outbox.Event {
	return outbox.Event{ID: id, Key: fmt.Sprint("key-", key), Topic: p.topic, Body: []byte(id), Headers: map[string]string{"blocked-by": id}}
}

func (p *outboxPipeline) writeHealthy(from, to int) {
	var events []outbox.Event
	for n := from; n < to; n++ {
		events = append(events, p.event(strconv.Itoa(n), n%orderKeyCount))
	}
	p.box.write(p.t, events...)
}

func (p *outboxPipeline) start() {
	p.relay, _ = testOutbox{p.box.Outbox, p.pool(2)}.relay(p.t, outbox.RelayConfig{Publisher: p.publisher, PublishTimeout: 5 * time.Second, Lease: 10 * time.Second})
	p.loop = must(consumer.New(p.cfg))(p.t)
	p.stop = runUntilStopped(p.t, p.loop.Run)
}

// handle writes before it fails or hangs, so the ledger shows a missing rollback.
func (p *outboxPipeline) handle(ctx context.Context, m *consumer.Message, tx pgx.Tx) (warifu.Completion, error) {
	id := m.Header(consumer.HeaderEventID)
	n, _ := strconv.Atoi(id)
	time.Sleep(time.Duration(n*7%23) * time.Millisecond) // only ordering keeps a key's events in order
	if _, err := tx.Exec(ctx, "INSERT INTO ledger (event) VALUES ($1)", n); err != nil {
		return warifu.Completion{}, err
	}
	switch id {
	case "poison":
		p.poisons.Add(1)
		return warifu.Completion{}, errors.New("poison")
	case "hang":
		p.hangs.Add(1)
		<-p.t.Context().Done()
	}
	return warifu.Completion{}, nil
}

func (p *outboxPipeline) ledger() []int {
	return must(pgx.CollectRows(must(p.box.pool.Query(p.t.Context(), "SELECT event FROM ledger ORDER BY position"))(p.t), pgx.RowTo[int]))(p.t)
}

func (p *outboxPipeline) badEventsHaveRun() bool { return p.hangs.Load() > 0 && p.poisons.Load() > 0 }

// published reports whether only the parked event's follower is waiting.
func (p *outboxPipeline) published() bool {
	return must(p.box.Backlog(p.t.Context(), sqltx.Postgres(p.box.pool)))(p.t).Waiting == 1
}

func (p *outboxPipeline) await(what string, done func() bool) {
	p.t.Helper()
	if poll.UntilTrue(p.t.Context(), done) != nil {
		p.t.Fatalf("timed out waiting for %s: relay %+v, loop %+v", what, p.relay.Stats(), p.loop.Stats())
	}
}

// pool returns connections that break during the outage.
func (p *outboxPipeline) pool(size int32) *pgxpool.Pool {
	cfg := p.box.pool.Config()
	cfg.MaxConns = size
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if p.down.Load() {
			return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		}
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return breakableConn{conn, &p.down}, err
	}
	pool := must(pgxpool.NewWithConfig(p.t.Context(), cfg))(p.t)
	p.t.Cleanup(pool.Close)
	return pool
}

// breakableConn loses the response to a statement that it has sent, even to a COMMIT.
type breakableConn struct {
	net.Conn
	down *atomic.Bool
}

func (c breakableConn) Read(b []byte) (int, error) {
	if c.down.Load() {
		_ = c.Close()
		return 0, &net.OpError{Op: "read", Err: syscall.ECONNRESET}
	}
	return c.Conn.Read(b)
}
