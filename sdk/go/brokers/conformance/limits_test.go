package conformance

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"sort"
	"strconv"
	"sync"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// A dead letter has extra headers, which the adapter must drop if the copy would be too large.
// Redis is left out: it limits each field, so headers cannot make a copy too large.
func TestMessageAtTheSizeLimitIsStillDeadLettered(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return g.adapter != "redis" }), func(t *testing.T, g target) {
		options := queueOptions{sizeLimit: 200_000, ackTimeout: 10 * time.Second}
		s, probeQueue := newScenario(t, g, options), newQueue(t, g, options)
		sent := map[string]outbox.Message{}
		for _, inHeader := range []bool{false, true} {
			// Find the most padding, in the body or in a header, that the broker accepts.
			limit := sort.Search(len(randomBytes()), func(size int) bool {
				m := s.padded(fmt.Sprintf("%07d", size), size+1, inHeader)
				m.Topic = probeQueue.topic
				return probeQueue.publisher.Publish(timeoutContext(t), []outbox.Message{m})[0] != nil
			})
			if limit < 60_000 || limit == len(randomBytes()) {
				t.Fatalf("the measured size limit is %d bytes, want 60,000 to 600,000", limit)
			}
			for _, slack := range []int{0, 100} {
				m := s.padded(fmt.Sprint("large-", len(sent)), limit-slack, inHeader)
				sent[m.ID], s.messages = m, append(s.messages, m.ID)
				s.publish(t, m)
			}
		}
		if g.variant == "quorum" { // a redelivery has one more header
			s.returnAll(len(sent))
		}
		w := s.startWorker("")
		s.awaitSettled()
		s.await("the dead letters", func() bool { return s.deadLetters() >= len(sent) })
		for _, got := range fetch(t, s.dead, len(sent)) {
			want := sent[got.Header(consumer.HeaderEventID)]
			if !bytes.Equal(got.Body, want.Body) || got.Header("padding") != want.Headers["padding"] || got.ID != want.ID && g.adapter == "jetstream" {
				t.Errorf("dead letter %q differs from its original", want.ID)
			}
			delete(sent, want.ID)
		}
		// The worker must still handle healthy events.
		s.sendRounds(1)
		s.awaitEffects()
		s.await("the acknowledgements", func() bool { return s.backlog() == 0 })
		s.wantLogLine("headers were dropped")
		s.stopWorker(w)
	})
}

// A hung handler holds the only unacknowledged message that the consumer allows, until the limit is lifted.
func TestJetStreamWorkerLogsWhenMaxAckPendingBlocksIt(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return g.adapter == "jetstream" }), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{ackTimeout: poll.Timeout})
		js := must(connectNATS(s.URL))(t)
		defer js.Conn().Close()
		setLimit := func(n int) {
			must(js.UpdateConsumer(t.Context(), s.name, natsjs.ConsumerConfig{Durable: group, AckWait: s.ackTimeout, MaxAckPending: n}))(t)
		}
		setLimit(1)
		s.sendFaulty(1, consumer.ReasonHandlerFailed, event{Fault: "hang"})
		s.sendRounds(1)
		s.startWorker("")
		s.wantLogLine("MaxAckPending")
		setLimit(-1)
		s.awaitEffects()
		if got := s.ledger("delivered", ""); len(got) != len(s.messages) {
			t.Errorf("deliveries = %v, want one per message", got)
		}
	})
}

// returnAll fetches n messages and closes the session without acknowledging them.
func (s *scenario) returnAll(n int) {
	ctx := timeoutContext(s.t)
	session := must(s.broker(s.t).Connect(ctx, consumer.Subscription{MaxInFlight: n}))(s.t)
	for n > 0 {
		check(s.t, session.Fetch(ctx, n, func(consumer.Delivery) { n-- }))
	}
	check(s.t, session.Close(ctx))
}

var randomBytes = sync.OnceValue(func() []byte {
	random := make([]byte, 600_000)
	_, _ = rand.Read(random)
	return random
})

// padded returns a failing message with size bytes of padding.
func (s *scenario) padded(id string, size int, inHeader bool) outbox.Message {
	m, e := outbox.Message{Event: outbox.Event{ID: id}}, event{ID: s.name + id, Fault: "bug", Padding: base64.StdEncoding.EncodeToString(randomBytes()[:size])[:size]}
	if inHeader && s.adapter == "kafka" {
		e.Padding = string(randomBytes()[:size]) // the adapter would compress text until the copy fits
	}
	if inHeader {
		m.Headers, e.Padding = map[string]string{"padding": e.Padding}, ""
	}
	m.Body = must(json.Marshal(e))(s.t)
	return m
}

// The consumer loop holds far more messages than MaxInFlight while they wait for their key. A session
// must deliver them in order without acknowledgements, and prefetch at most MaxInFlight more.
func TestSessionFetchesBeyondMaxInFlightInOrder(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return !g.typescript && !g.ordered() }), func(t *testing.T, g target) {
		const total, wanted = 10 * concurrency, 6 * concurrency
		q, ctx := newQueue(t, g, queueOptions{ackTimeout: poll.Timeout}), timeoutContext(t)
		for i := range total {
			q.publish(t, messagesWithKey("", strconv.Itoa(i))...)
		}
		session := must(q.broker(t).Connect(ctx, consumer.Subscription{MaxInFlight: concurrency}))(t)
		var held []consumer.Delivery
		for len(held) < wanted {
			check(t, ctx.Err())
			check(t, session.Fetch(ctx, min(concurrency, wanted-len(held)), func(d consumer.Delivery) { held = append(held, d) }))
		}
		for i, d := range held {
			if string(d.Message.Body) != strconv.Itoa(i) || d.Count != 1 || d.Position == "" {
				t.Errorf("delivery %d: body %s, count %d, position %q; want its index, 1 and a position", i, d.Message.Body, d.Count, d.Position)
			}
			check(t, d.Receipt.Ack(ctx, nil))
		}
		if left := q.backlog(); left < total-wanted-concurrency {
			t.Errorf("the backlog is %d, so the session prefetched more than MaxInFlight", left)
		}
		check(t, session.Close(ctx))
		poll.Eventually(t, "the acknowledgements", func() bool { return q.backlog() == total-wanted })
	})
}
