package consumer_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

const ackTimeout = 3 * time.Second

// fakeBroker is an in-memory queue that counts what the consumer loop does.
type fakeBroker struct {
	source, parking chan consumer.Message // the main queue, and the queue of copies that wait for a retry
	fetchErrors     chan error
	settings        consumer.Settings
	pollTime        time.Duration // after which Fetch returns nothing
	keepAliveTime   time.Duration
	releaseHangs    bool
	deliveryLimit   int // if set, a released message is redelivered up to this count
	firstCount      int // without a limit, the count of every delivery
	headerBytesMax  int // the size limit of a copy's headers; 0 is no limit
	// publishesTwice stores each parked copy twice, as a lost confirmation does.
	publishesTwice bool
	parksElsewhere bool // another worker gets the parked copies

	mu sync.Mutex
	brokerState
}

type brokerState struct {
	delivered, acked, released int
	expired                    int // keep-alives or settlements that came after ackTimeout
	dead                       []consumer.Message
	forwardErr                 error
	confirmErr                 error // Forward returns it after it has stored the copy
	forwards                   int
	revoked                    chan struct{} // closing it takes back the messages that were delivered with it
}

func (b *fakeBroker) update(f func(*brokerState)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f(&b.brokerState)
}

func (b *fakeBroker) state() (s brokerState) {
	b.update(func(current *brokerState) { s = *current })
	return s
}

func (b *fakeBroker) Inspect(context.Context) (consumer.Settings, error) { return b.settings, nil }

func (b *fakeBroker) Connect(_ context.Context, s consumer.Subscription) (consumer.Session, error) {
	if s.DeadLetters {
		existing := make(chan consumer.Message, 1000)
		for _, m := range b.state().dead {
			existing <- m
		}
		close(existing)
		return &fakeSession{b, existing}, nil
	}
	if s.Parked {
		return &fakeSession{b, b.parking}, nil
	}
	return &fakeSession{b, b.source}, nil
}

type fakeSession struct {
	*fakeBroker
	queue chan consumer.Message
}

func (s *fakeSession) Close(context.Context) error { return nil }

func (s *fakeSession) Fetch(ctx context.Context, _ int, deliver func(consumer.Delivery)) error {
	select {
	case m, ok := <-s.queue:
		if !ok {
			return io.EOF
		}
		count := s.firstCount
		if s.deliveryLimit > 0 {
			count, _ = m.Raw.(int) // Raw carries the number of earlier deliveries
			count++
			m.Raw = count
		}
		s.update(func(s *brokerState) { s.delivered++ })
		entry, _ := m.Raw.(consumer.LogEntry)
		deliver(consumer.Delivery{
			Entry: entry, Message: m, OrderKey: m.Key, AckTimeout: ackTimeout, Revoked: s.state().revoked,
			Receipt: &fakeReceipt{s, m, time.Now()}, Count: count, Limit: s.deliveryLimit, Position: "at-" + m.Key,
		})
		return nil
	case <-time.After(cmp.Or(s.pollTime, forever)):
		return nil
	case err := <-s.fetchErrors:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

type fakeReceipt struct {
	*fakeSession
	message     consumer.Message
	lastTouched time.Time
}

// touch updates the broker's state, and counts a call that comes after ackTimeout as expired.
func (r *fakeReceipt) touch(f func(*brokerState)) error {
	r.update(func(s *brokerState) {
		if time.Since(r.lastTouched) > ackTimeout {
			s.expired++
		}
		r.lastTouched = time.Now()
		f(s)
	})
	return nil
}

func (r *fakeReceipt) KeepAlive(context.Context) error {
	time.Sleep(r.keepAliveTime)
	return r.touch(func(*brokerState) {})
}

func (r *fakeReceipt) Ack(context.Context, *warifu.Stored) error {
	return r.touch(func(s *brokerState) {
		s.acked++
		if r.queue != r.source && r.queue != r.parking { // a replayed dead letter
			i := slices.IndexFunc(s.dead, func(m consumer.Message) bool { return m.ID == r.message.ID })
			s.dead = slices.Concat(s.dead[:i], s.dead[i+1:])
		}
	})
}

func (r *fakeReceipt) Release(ctx context.Context) error {
	if r.releaseHangs {
		<-ctx.Done()
		return ctx.Err()
	}
	if count, ok := r.message.Raw.(int); ok && count < r.deliveryLimit {
		r.queue <- r.message
	}
	return r.touch(func(s *brokerState) { s.released++ })
}

// Forward publishes a copy of the message to the parking queue or the dead letters.
func (r *fakeReceipt) Forward(_ context.Context, to consumer.Destination, headers map[string]string) error {
	r.update(func(s *brokerState) { s.forwards++ })
	if err := r.state().forwardErr; err != nil {
		return err
	}
	size := 0
	for name, value := range headers {
		size += len(name) + len(value)
	}
	if r.headerBytesMax != 0 && size > r.headerBytesMax {
		return consumer.ErrTooLarge
	}
	m := r.message
	m.Topic, m.Headers = "copies", maps.Clone(headers)
	m.Raw = fmt.Sprint("copy of ", m.Raw)
	if to == consumer.Parking && r.parksElsewhere {
		return nil
	}
	if to == consumer.Parking {
		if r.parking <- m; r.publishesTwice {
			r.parking <- m
		}
	} else {
		r.update(func(s *brokerState) { s.dead = append(s.dead, m) })
	}
	return r.state().confirmErr
}

// loopTest runs a consumer loop on a fake broker and a real Warifu server, in virtual time.
type loopTest struct {
	*testing.T
	server   *warifutest.Server
	client   *warifu.Client
	broker   *fakeBroker
	cfg      consumer.Config
	consumer *consumer.Consumer
	// beforeEffect runs at the start of the handler. If it returns an error, there is no effect.
	beforeEffect func(context.Context, *consumer.Message) error
	wrap         func(consumer.Handler) consumer.Handler // applied to the handler of each worker that starts
	inbox        *testInbox                              // nil with a Service handler
	// stop ends Run and returns its error.
	stop func() error

	mu       sync.Mutex
	effects  []string
	logLines []string
}

func (r *loopTest) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.logLines = append(r.logLines, string(line))
	return len(line), nil
}

// countLogLines counts the log lines that contain all parts.
func (r *loopTest) countLogLines(parts ...string) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, line := range r.logLines {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			n++
		}
	}
	return n
}

// eventOf returns the event of a message without a body.
func eventOf(id string) warifu.Event {
	return warifu.Event{Consumer: "orders", ID: id, Digests: []warifu.Digest{digest.Raw(nil)}}
}

func numberedIDs(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("%s%04d", prefix, i))
	}
	return ids
}

// failHandlerFor makes the handler fail for IDs with this prefix until d has passed.
func (r *loopTest) failHandlerFor(prefix string, d time.Duration, err error) {
	end := time.Now().Add(d)
	r.beforeEffect = func(_ context.Context, m *consumer.Message) error {
		if strings.HasPrefix(m.ID, prefix) && time.Now().Before(end) {
			return err
		}
		return nil
	}
}

func runLoopTest(t *testing.T, test func(*loopTest)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &loopTest{T: t, broker: &fakeBroker{
			source: make(chan consumer.Message, 5000), parking: make(chan consumer.Message, 5000), fetchErrors: make(chan error, 1),
		}}
		r.cfg = consumer.Config{
			Name: "orders", Broker: r.broker, ID: consumer.MessageID(), Logger: slog.New(slog.NewTextHandler(r, nil)),
		}
		r.useNewServer(t)
		test(r)
	})
}

// useNewServer gives the consumer a new server.
func (r *loopTest) useNewServer(tb testing.TB) {
	tb.Helper()
	r.server = warifutest.NewServer(tb)
	r.server.Clock.Run()
	r.client = r.server.Client()
	r.cfg.Handler = consumer.Service(r.client, r.handle)
}

func (r *loopTest) handle(ctx context.Context, m *consumer.Message, _ warifu.Grant) (warifu.Completion, error) {
	if r.beforeEffect != nil {
		if err := r.beforeEffect(ctx, m); err != nil {
			return warifu.Completion{}, err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.effects = append(r.effects, m.ID)
	return warifu.Completion{}, nil
}

// start runs a new worker with the current configuration.
func (r *loopTest) start() {
	r.Helper()
	var err error
	cfg := r.cfg
	if r.wrap != nil {
		cfg.Handler = r.wrap(cfg.Handler)
	}
	if r.consumer, err = consumer.New(cfg); err != nil {
		r.Fatal(err)
	}
	ctx, cancel := context.WithCancel(r.Context())
	result := make(chan error, 1)
	worker := r.consumer // a second start replaces r.consumer
	go func() { result <- worker.Run(ctx) }()
	r.stop = sync.OnceValue(func() error { cancel(); return <-result })
	r.Cleanup(func() {
		for _ = r.stop(); r.consumer.Stats().Abandoned > 0; {
			time.Sleep(time.Second)
		}
	})
}

// runFor starts a worker, and stops it after d.
func (r *loopTest) runFor(d time.Duration) {
	r.Helper()
	r.start()
	if elapse(d); r.stop() != nil {
		r.Fatal(r.stop())
	}
}

// recordCompleted completes the event directly, as an operator or another worker would.
func (r *loopTest) recordCompleted(id string) {
	r.Helper()
	if _, err := r.client.Record(r.Context(), eventOf(id), warifu.Completion{}); err != nil {
		r.Fatal(err)
	}
}

func (r *loopTest) send(ids ...string) {
	for _, id := range ids {
		r.broker.source <- consumer.Message{Topic: "orders", ID: id}
	}
}

func (r *loopTest) sendKeyed(key string, ids ...string) {
	for _, id := range ids {
		r.broker.source <- consumer.Message{ID: id, Key: key}
	}
}

func (r *loopTest) effectsInOrder() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.effects)
}

// wantEffects checks the sorted IDs of the messages whose handler had its effect.
func (r *loopTest) wantEffects(want ...string) {
	r.Helper()
	if got := slices.Sorted(slices.Values(r.effectsInOrder())); !slices.Equal(got, want) {
		r.Fatalf("effects = %v, want %v", got, want)
	}
}

// wantDeliveredAckedReleased checks the broker's counts, and the sorted reasons of its dead letters.
func (r *loopTest) wantDeliveredAckedReleased(delivered, acked, released int, dead ...consumer.Reason) {
	r.Helper()
	s := r.broker.state()
	var reasons []consumer.Reason
	for _, m := range s.dead {
		reasons = append(reasons, consumer.Reason(m.Header(consumer.HeaderReason)))
	}
	slices.Sort(reasons)
	if s.delivered != delivered || s.acked != acked || s.released != released || s.expired != 0 || !slices.Equal(reasons, dead) {
		r.Fatalf("delivered %d, acked %d, released %d, expired %d, dead %v; want %d, %d, %d, 0, %v",
			s.delivered, s.acked, s.released, s.expired, reasons, delivered, acked, released, dead)
	}
}

// wantDeadLetterCount checks only the dead letters, so the consumer may still hold messages.
func (r *loopTest) wantDeadLetterCount(n int) {
	r.Helper()
	if got := len(r.broker.state().dead); got != n {
		r.Fatalf("%d dead letters, want %d", got, n)
	}
}

func (r *loopTest) wantConfigError() {
	r.Helper()
	if err := r.stop(); !errors.Is(err, consumer.ErrConfig) {
		r.Fatalf("Run = %v, want ErrConfig", err)
	}
}

// elapse advances virtual time, and waits until every goroutine is blocked.
func elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
