package conformance

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// A target is {broker adapter, queue type, TypeScript worker}. A scenario's workers are separate
// processes, numbered from "0", and its ledger lists their deliveries, batches and effects. After an
// expired lease, the consumer "regrant" grants the event again, and "hold" leaves it to an operator.

var batchTargets = append(slices.Clone(targets), serviceBus)

func TestKilledWorkersRepeatNoEffectWithAnInboxBatch(t *testing.T) {
	forEachTarget(t, batchTargets, func(t *testing.T, g target) {
		s := newBatchScenario(t, g, queueOptions{})
		s.useInbox()
		s.runWithKills()
	})
}

func TestKilledWorkersRepeatOnlyUnsettledEffectsOfAServiceBatch(t *testing.T) {
	forEachTarget(t, batchTargets, func(t *testing.T, g target) {
		s := newBatchScenario(t, g, queueOptions{})
		s.tuning.Consumer = "regrant"
		s.runWithKills()
	})
}

func TestKilledWorkersRepeatNoEffectOfAServiceBatchUnderHold(t *testing.T) {
	forEachTarget(t, loopTargets(), func(t *testing.T, g target) {
		s := newBatchScenario(t, g, queueOptions{})
		s.useShortLease()
		s.runWithKills()
		if len(s.ledger("parked", "")) == 0 {
			t.Error("no message was parked, so no kill left an event in doubt")
		}
	})
}

const (
	waveEvents = 32
	hotKeys    = 2
)

// batchScenario has one worker at a time, because most brokers keep no order across workers.
type batchScenario struct {
	*scenario
	random  *rand.Rand
	keyOf   map[string]string // by event ID
	eventOf map[string]string // by outbox ID
}

func newBatchScenario(t *testing.T, g target, o queueOptions) *batchScenario {
	t.Helper()
	if g.adapter == "sqs" && o.ackTimeout == 0 {
		o.ackTimeout = 9 * time.Second // more frequent keep-alives of whole windows would overload moto
	}
	s := &batchScenario{scenario: newScenario(t, g, o), keyOf: map[string]string{}, eventOf: map[string]string{}}
	s.random = rand.New(rand.NewPCG(testseed.New(t), uint64(slices.Index(batchTargets, g))))
	s.DeliveryLimit = s.deliveryLimit
	s.tuning.Concurrency, s.tuning.BatchSize = 2, 12
	return s
}

// runWithKills kills only two workers, because a third crash would park an event and so end its order.
func (s *batchScenario) runWithKills() {
	points := []string{"after-effect", []string{"before-effect", "after-effect", "before-ack"}[s.random.IntN(3)]}
	faults := []event{{Poison: true}, {Fault: "bug"}}
	s.random.Shuffle(len(points), func(i, j int) { points[i], points[j] = points[j], points[i] })
	s.random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	for i, point := range points {
		s.sendWave(faults[i])
		s.tuning.CrashAfter = 2 + s.random.IntN(waveEvents-2) // the new events alone reach it
		s.t.Logf("worker %d dies at pass %d of %s", i, s.tuning.CrashAfter, point)
		w := s.startWorker(point)
		s.await("a crash "+point, w.Exited)
		if w.ExitCode() != -1 {
			s.t.Fatalf("the worker exited with code %d, want it killed by a signal", w.ExitCode())
		}
	}
	s.sendWave(event{Poison: true})
	last := s.startWorker("")
	// A worker acknowledges a superseded parked copy. That counts as settled, although its successor still waits.
	s.awaitSettledAnd(func() bool {
		return len(s.ledger("parked", "")) == 0 || len(missing(s.events, s.ledger("effect", ""))) == 0 && s.deadLetters() >= len(s.bad)
	})
	s.await("the acknowledgements", func() bool { return s.backlog() == 0 })
	s.stopWorker(last)
	s.verifyEffects()
	s.verifyOrder()
	s.verifyBatches()
	s.verifyDeadLetters()
}

// sendWave publishes new events, one bad message, and duplicates of this and earlier waves.
func (s *batchScenario) sendWave(bad event) {
	var messages []outbox.Message
	add := func(id string, e event) {
		e.ID = id
		messages = append(messages, s.message(s.keyOf[id], e))
		s.eventOf[messages[len(messages)-1].ID] = id
	}
	// Handlers take different times, so only ordering keeps a key's events in order.
	healthy := func(n int) event { return event{SleepMs: n * 7 % 20} }
	badAt := s.random.IntN(waveEvents)
	for i := range waveEvents {
		if i == badAt {
			id := fmt.Sprint(s.name, "-bad", len(s.bad))
			s.keyOf[id] = s.pickKey(id)
			add(id, bad)
			s.bad[messages[len(messages)-1].ID] = string(consumer.ReasonHandlerFailed)
		}
		id := fmt.Sprint(s.name, "-", len(s.events))
		s.keyOf[id] = s.pickKey(id)
		add(id, healthy(len(s.events)))
		if s.events = append(s.events, id); s.random.IntN(4) == 0 {
			n := len(s.events) - 1 // an adjacent copy is likely to share the original's batch
			if s.random.IntN(2) == 0 {
				n = s.random.IntN(len(s.events))
			}
			add(s.events[n], healthy(n))
		}
	}
	s.publishInOrder(messages)
}

// pickKey gives half of the events a hot key.
func (s *batchScenario) pickKey(id string) string {
	switch n := s.random.IntN(4); {
	case n < 2:
		return fmt.Sprint("hot", s.random.IntN(hotKeys))
	case n == 2:
		return fmt.Sprint("cold", s.random.IntN(orderKeyCount))
	case s.tuning.Consumer == "regrant":
		// A lease can expire under a healthy worker on a busy machine. Only a key then keeps a second copy from running.
		return id
	}
	return ""
}

// publishInOrder sends one message of a key in each call, as the outbox relay does.
func (s *scenario) publishInOrder(messages []outbox.Message) {
	for len(messages) > 0 {
		n := 0
		for keys := map[string]bool{}; n < len(messages) && !keys[messages[n].Key]; n++ {
			keys[messages[n].Key] = messages[n].Key != ""
		}
		s.publish(s.t, messages[:n]...)
		messages = messages[n:]
	}
}

// verifyEffects allows one kind of repeat: "regrant" runs an event again if its worker was killed before it
// had settled a message of that event.
func (s *batchScenario) verifyEffects() {
	s.t.Helper()
	effects := s.ledger("effect", "")
	if lost, stray := missing(s.events, effects), missing(effects, s.events); len(lost)+len(stray) > 0 {
		s.t.Errorf("healthy events without an effect: %v; bad events with one: %v", lost, stray)
	}
	if s.tuning.Consumer != "regrant" {
		if len(effects) > len(s.events) {
			s.t.Errorf("%d effects of %d events, want one each: %v", len(effects), len(s.events), effects)
		}
		return
	}
	settled, ranOn := map[ledgerLine]bool{}, map[string]string{}
	for _, line := range s.ledgerLines("settled") {
		settled[ledgerLine{s.eventOf[line.subject], line.worker}] = true
	}
	for _, line := range s.ledgerLines("effect") {
		// A worker starts only once the one before it is killed.
		if earlier, ran := ranOn[line.subject]; ran && (earlier == line.worker || settled[ledgerLine{line.subject, earlier}]) {
			s.t.Errorf("worker %s repeated the effect of %s, which no kill had interrupted on worker %s", line.worker, line.subject, earlier)
		}
		ranOn[line.subject] = line.worker
	}
}

// verifyOrder leaves out the events in doubt, because a parked message loses its place.
func (s *batchScenario) verifyOrder() {
	s.t.Helper()
	parked := map[string]bool{}
	for _, message := range s.ledger("parked", "") {
		parked[s.eventOf[message]] = true
	}
	if len(parked) > 0 && s.tuning.Consumer != "hold" {
		s.t.Errorf("parked events = %v, want none", parked)
	}
	// These two deliver newer messages while those of a killed worker are hidden.
	if s.adapter == "sqs" && !s.ordered() || s.target == serviceBus {
		return
	}
	position, latest := map[string]int{}, map[string]int{}
	for n, id := range s.events {
		position[id] = n
	}
	for _, id := range s.ledger("effect", "") {
		key, n := s.keyOf[id], position[id]
		if key == "" || parked[id] {
			continue
		}
		if n < latest[key] {
			s.t.Errorf("%s ran after the later event %s of key %s", id, s.events[latest[key]], key)
			return
		}
		latest[key] = n
	}
}

// verifyBatches checks that messages have shared runs, and that only an inbox has run several of one key together.
func (s *batchScenario) verifyBatches() {
	s.t.Helper()
	var sizes []int
	var sharesKey bool
	for _, batch := range s.ledger("batch", "") {
		ids, keys := strings.Split(batch, ","), map[string]bool{}
		for _, id := range ids {
			key := s.keyOf[id]
			sharesKey, keys[key] = sharesKey || keys[key], key != ""
		}
		sizes = append(sizes, len(ids))
	}
	s.t.Log("batch sizes:", sizes)
	if largest := slices.Max(sizes); largest < 2 || largest > s.tuning.BatchSize {
		s.t.Errorf("the largest batch had %d messages, want 2-%d", largest, s.tuning.BatchSize)
	}
	if want := s.database != nil; sharesKey != want {
		s.t.Errorf("a batch had several events of one key: %t, want %t", sharesKey, want)
	}
}

// newBacklogScenario has a queue that limits no window, and that needs no keep-alives.
func newBacklogScenario(t *testing.T, g target, n int) *batchScenario {
	t.Helper()
	s := newBatchScenario(t, g, queueOptions{ackTimeout: 10 * time.Minute, maxAckPending: -1})
	messages := make([]outbox.Message, n)
	for i := range messages {
		id := fmt.Sprint(s.name, "-", i)
		s.events, messages[i] = append(s.events, id), s.message(id, event{ID: id})
	}
	for part := range slices.Chunk(messages, 500) {
		s.publish(t, part...)
	}
	return s
}

// Only a full batch starts, and none ends before the worker holds the whole backlog.
func TestAdapterFillsEveryRunningBatch(t *testing.T) {
	forEachTarget(t, batchTargets, func(t *testing.T, g target) {
		size := 500
		switch {
		case g.adapter == "sqs" || g == serviceBus: // the emulations slow down with the length of a queue
			size = 60
		case os.Getenv("WARIFU_SOAK") != "":
			size = 10_000
		}
		s := newBacklogScenario(t, g, 2*size)
		s.useInbox()
		s.tuning.BatchSize, s.tuning.BatchWait, s.tuning.Hold = size, time.Hour, filepath.Join(s.dir, "hold")
		check(t, os.WriteFile(s.tuning.Hold, nil, 0o600))
		w := s.startWorker("")
		s.await("two batches", func() bool { return len(s.ledger("batch", "")) >= 2 })
		for _, batch := range s.ledger("batch", "") {
			if n := strings.Count(batch, ",") + 1; n != size {
				t.Errorf("a batch has %d messages, want %d", n, size)
			}
		}
		check(t, os.Remove(s.tuning.Hold))
		s.awaitSettled()
		s.stopWorker(w) // which also runs the open batch, if a slow machine has caused redeliveries
		s.tuning.BatchWait = 0
		s.startWorker("")
		s.await("the acknowledgements", func() bool { return s.backlog() == 0 })
		s.verifyEffects()
	})
}

// The first session returns its messages in reverse, because a killed worker's can expire in any order.
func TestJetStreamTakesALargeWindowBackInOrder(t *testing.T) {
	t.Parallel()
	const window = 9000
	s, ctx := newBacklogScenario(t, target{adapter: "jetstream"}, window), timeoutContext(t)
	take := func(release bool) (positions []string) {
		session := must(s.broker(t).Connect(ctx, consumer.Subscription{MaxInFlight: window}))(t)
		var receipts []consumer.Receipt
		for len(receipts) < window {
			check(t, ctx.Err())
			check(t, session.Fetch(ctx, 100, func(d consumer.Delivery) {
				positions, receipts = append(positions, d.Position), append(receipts, d.Receipt)
			}))
		}
		for _, receipt := range slices.Backward(receipts) {
			if release {
				check(t, receipt.Release(ctx))
			}
		}
		check(t, session.Close(ctx))
		return positions
	}
	if first, second := take(true), take(false); !slices.Equal(first, second) {
		t.Errorf("the second session delivered %v first, want %v and the whole original order", second[:3], first[:3])
	}
}
