package conformance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/warifu/warifu/sdk/go/brokers/amqp10"
	"github.com/warifu/warifu/sdk/go/brokers/jetstream"
	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/brokers/rabbitmq"
	"github.com/warifu/warifu/sdk/go/brokers/redisstream"
	"github.com/warifu/warifu/sdk/go/brokers/sqs"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

var publisherTargets = []target{
	{adapter: "rabbitmq", variant: "classic"}, {adapter: "amqp10", variant: "classic"},
	{adapter: "kafka"}, {adapter: "jetstream"}, {adapter: "sqs"}, {adapter: "redis"},
}

func TestOutboxPublishesOrderKeyAndTime(t *testing.T) {
	forEachTarget(t, publisherTargets, func(t *testing.T, g target) {
		q, at := newQueue(t, g, queueOptions{}), time.UnixMicro(1_700_000_000_123_456)
		// Each order key maps to its expected header value. The body repeats that value.
		want := map[string]string{"": "", "clé 7%": "clé 7%", " a\r\nb\x01": "%20a%0D%0Ab%01", strings.Repeat("\t", 512): strings.Repeat("%09", 512)}
		headers := map[string]string{}
		for i := range 8 { // with the event ID, one less than SQS allows
			headers[fmt.Sprint("h", i)] = "v"
		}
		for key, header := range want {
			q.publish(t, outbox.Message{Event: outbox.Event{ID: uniqueName(), Key: key, Time: at, Headers: headers, Body: []byte("=" + header)}})
		}
		for _, m := range fetch(t, q.source, len(want)) {
			if "="+m.Header(consumer.HeaderOrderKey) != string(m.Body) || m.Header("h7") != "v" || !must(consumer.HeaderTime(consumer.HeaderEventTime)(&m))(t).Equal(at) {
				t.Errorf("message %s has headers %q, want the order key in its body, h7 and the event time", m.Body, m.Headers)
			}
		}
	})
}

func TestOutboxKeepsSimilarIDsApart(t *testing.T) {
	forEachTarget(t, append([]target{{adapter: "sqs", variant: "fifo"}}, publisherTargets...), func(t *testing.T, g target) {
		q, ids := newQueue(t, g, queueOptions{}), []string{"a", "a ", "\ta", "a\u00a0", "\ufeffa", "a%20", "b c", "b\nc", "b\rc", " "}
		for _, id := range ids {
			q.publish(t, outbox.Message{Event: outbox.Event{ID: id, Body: []byte("x")}})
		}
		if g.adapter == "jetstream" {
			poll.Eventually(t, "all events in the stream", func() bool { return q.backlog() == len(ids) })
		}
		seen := map[string]bool{"": true}
		for _, m := range fetch(t, q.source, len(ids)) {
			id := m.Header(consumer.HeaderEventID)
			if g.adapter == "jetstream" {
				id = strings.Trim(id, "\u00a0\ufeff") // as the JavaScript client does
			}
			if seen[id] {
				t.Errorf("the ID %q is empty or repeats", id)
			}
			seen[id] = true
		}
	})
}

// The broker may accept an unusual event or reject it, but that must not look like an outage.
func TestOutboxInvalidEventDoesNotFailItsBatch(t *testing.T) {
	forEachTarget(t, publisherTargets, func(t *testing.T, g target) {
		q := newQueue(t, g, queueOptions{})
		for i, e := range []outbox.Event{
			{Topic: ""}, {Topic: "not a topic"},
			{Topic: q.topic, Headers: map[string]string{strings.Repeat("n", 300): "v"}},
			{Topic: q.topic, Headers: map[string]string{"large": strings.Repeat("v", 200_000)}},
		} {
			e.ID, e.Body = uniqueName(), []byte("x")
			errs := q.publisher.Publish(timeoutContext(t), []outbox.Message{{Event: e}, {Event: outbox.Event{ID: uniqueName(), Topic: q.topic, Body: e.Body}}})
			if errors.Is(errs[0], outbox.ErrUnavailable) || errs[1] != nil {
				t.Errorf("event %d: errors = %.300v, want no ErrUnavailable and the second event published", i, errs)
			}
		}
	})
}

// The relay publishes the events of an outbox table. It parks an event, and so stops trying it, after
// AttemptsMax rejections. Wrong credentials are an outage and must park nothing.
func TestOutboxBadTopicDelaysOnlyItsEvents(t *testing.T) {
	forEachTarget(t, publisherTargets, func(t *testing.T, g target) {
		r := restrict[g.adapter](t, newQueue(t, g, queueOptions{}))
		publisher := r.login(password)
		denied := publisher.Publish(timeoutContext(t), []outbox.Message{{Event: outbox.Event{ID: "denied", Topic: r.forbidden, Body: []byte("x")}}})
		if !errors.Is(denied[0], outbox.ErrForbidden) {
			t.Fatalf("Publish to the forbidden topic = %v, want ErrForbidden", denied[0])
		}
		box, events, healthy := newOutbox(t), make([]outbox.Event, 200), 0
		for i := range events {
			events[i] = outbox.Event{Key: fmt.Sprint(i), Topic: r.allowed, Body: []byte("x")}
			switch {
			case i%20 == 0:
				events[i].Topic = r.forbidden
			case i%20 == 1 && g.adapter != "redis": // Redis creates streams
				events[i].Topic += "-missing"
			default:
				healthy++
			}
		}
		box.write(t, events...)

		relay, stop := box.relay(t, outbox.RelayConfig{Publisher: r.login("wrong"), AttemptsMax: 1, PublishTimeout: 200 * time.Millisecond})
		poll.Eventually(t, "failures with wrong credentials", func() bool { return relay.Stats().Failures >= 2 })
		if stop(); relay.Stats() != (outbox.Stats{Failures: relay.Stats().Failures}) {
			t.Fatalf("with wrong credentials: stats = %+v, want only failures, and nothing sent or parked", relay.Stats())
		}

		config := outbox.RelayConfig{Publisher: publisher, AttemptsMax: 1}
		if g.adapter == "sqs" { // on a busy machine, moto needs more than the default for a batch
			config.PublishTimeout, config.Lease = poll.Timeout, 2*poll.Timeout
		}
		relay, stop = box.relay(t, config)
		poll.Eventually(t, "the healthy events", func() bool { return relay.Stats().Sent == uint64(healthy) })
		stop()
		poll.Eventually(t, "one copy of each", func() bool { return r.stored() == healthy })
		for _, e := range must(box.Parked(t.Context(), sqltx.Postgres(box.pool), "", 500))(t) {
			if e.Topic == r.allowed {
				t.Errorf("an event of the allowed topic was parked: %+v", e)
			}
		}
	})
}

// testOutbox is an outbox in its own schema.
type testOutbox struct {
	*outbox.Outbox
	pool *pgxpool.Pool
}

func newOutbox(t testing.TB) testOutbox {
	t.Helper()
	pool := must(pgxpool.New(t.Context(), testdb.Schema(t)+"&pool_max_conns=2"))(t)
	t.Cleanup(pool.Close)
	must(pool.Exec(t.Context(), must(outbox.DDL("postgres", ""))(t)))(t)
	return testOutbox{must(outbox.New(outbox.Config{}))(t), pool}
}

func (o testOutbox) write(t testing.TB, events ...outbox.Event) {
	t.Helper()
	check(t, pgx.BeginFunc(t.Context(), o.pool, func(tx pgx.Tx) error {
		_, err := o.Write(t.Context(), sqltx.Postgres(tx), events...)
		return err
	}))
}

func (o testOutbox) relay(t testing.TB, cfg outbox.RelayConfig) (_ *outbox.Relay, stop func()) {
	t.Helper()
	cfg.Outbox, cfg.DB, cfg.Poll, cfg.Logger = o.Outbox, sqltx.Postgres(o.pool), 100*time.Millisecond, slog.New(slog.DiscardHandler)
	relay := must(outbox.NewRelay(cfg))(t)
	return relay, runUntilStopped(t, relay.Run)
}

func runUntilStopped(t testing.TB, run func(context.Context) error) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := run(ctx); err != nil {
			t.Error(err)
		}
	}()
	stop = func() { cancel(); <-done }
	t.Cleanup(stop)
	return stop
}

const password = "relay-password"

// restricted is a broker account that may not publish to one topic.
type restricted struct {
	allowed, forbidden string
	stored             func() int // in the allowed topic
	login              func(secret string) outbox.Publisher
}

var restrict = map[string]func(*testing.T, *queue) restricted{
	"rabbitmq": restrictRabbit, "amqp10": restrictRabbit, "kafka": restrictKafka, "jetstream": restrictNATS, "sqs": restrictSQS, "redis": restrictRedis,
}

// restrictRabbit relies on the topic permissions of rabbitUsers, which apply to routing keys.
func restrictRabbit(t *testing.T, q *queue) restricted {
	t.Helper()
	must(withChannel(q.URL, func(ch *amqp.Channel) (amqp.Queue, error) {
		return amqp.Queue{}, ch.QueueBind(q.name, q.name, "amq.topic", false, nil)
	}))(t)
	address := func(secret string) string { return strings.Replace(q.URL, "://", "://relay:"+secret+"@", 1) }
	if q.adapter == "amqp10" {
		return restricted{"/exchanges/amq.topic/" + q.name, "/exchanges/amq.topic/forbidden", q.backlog, func(secret string) outbox.Publisher {
			p := amqp10.NewPublisher(amqp10.URL(address(secret)))
			t.Cleanup(p.Close)
			return p
		}}
	}
	return restricted{q.name, "forbidden", q.backlog, func(secret string) outbox.Publisher {
		p := rabbitmq.NewPublisher(rabbitmq.URL(address(secret)), "amq.topic")
		t.Cleanup(p.Close)
		return p
	}}
}

func restrictKafka(t *testing.T, q *queue) restricted {
	t.Helper()
	denyKafka(t, q.URL, kadm.NewACLs().Topics(q.dead.Name), kadm.OpWrite)
	return restricted{q.topic, q.dead.Name, q.backlog, func(secret string) outbox.Publisher {
		if secret == password {
			return kafka.NewPublisher(kafkaClient(t, q.URL, kgo.MetadataMinAge(5*time.Second))) // the client's default
		}
		// The broker has no users, so it rejects every login.
		return kafka.NewPublisher(kafkaClient(t, q.URL, kgo.SASL(plain.Auth{User: "relay", Pass: secret}.AsMechanism())))
	}}
}

var restrictedNATSServer = sharedServer("nats-outbox", func(dir, port string) (*server, error) {
	config := fmt.Sprintf(`authorization { timeout: 60, users: [{user: relay, password: %q, permissions: {publish: {deny: forbidden}}}] }`, password)
	return natsProgram(dir, port, "-c", dir+"/conf"), os.WriteFile(dir+"/conf", []byte(config), 0o600)
})

func restrictNATS(t *testing.T, q *queue) restricted {
	t.Helper()
	connect := func(secret string) natsjs.JetStream {
		conn := must(nats.Connect(must(restrictedNATSServer())(t).url, nats.UserInfo("relay", secret), nats.RetryOnFailedConnect(true),
			nats.Timeout(time.Minute), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})))(t)
		t.Cleanup(conn.Close)
		return must(natsjs.New(conn))(t)
	}
	stream := must(connect(password).CreateStream(timeoutContext(t), natsjs.StreamConfig{Name: q.name}))(t)
	stored := func() int { return int(must(stream.Info(timeoutContext(t)))(t).State.Msgs) }
	return restricted{q.name, "forbidden", stored, func(secret string) outbox.Publisher { return jetstream.NewPublisher(connect(secret)) }}
}

// restrictSQS returns SQS's error codes from a proxy, because moto ignores queue policies.
func restrictSQS(t *testing.T, q *queue) restricted {
	t.Helper()
	moto := httputil.NewSingleHostReverseProxy(must(url.Parse(q.URL))(t))
	return restricted{q.topic, "forbidden", q.backlog, func(secret string) outbox.Publisher {
		front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			code := "AccessDeniedException"
			if secret != password {
				code = "InvalidClientTokenId"
			} else if !bytes.Contains(body, []byte("/forbidden")) {
				r.Body = io.NopCloser(bytes.NewReader(body))
				moto.ServeHTTP(w, r)
				return
			}
			http.Error(w, fmt.Sprintf(`{"__type":"com.amazon.coral.service#%s"}`, code), http.StatusForbidden)
		}))
		t.Cleanup(front.Close)
		return sqs.NewPublisher(connectSQS(front.URL), strings.TrimSuffix(q.Name, q.topic))
	}}
}

func restrictRedis(t *testing.T, q *queue) restricted {
	t.Helper()
	admin := connectRedis(q.URL)
	check(t, errors.Join(admin.ACLSetUser(t.Context(), q.name, "on", ">"+password, "~"+q.name, "+@all").Err(), admin.Close()))
	return restricted{q.topic, "forbidden", q.backlog, func(secret string) outbox.Publisher {
		client := redis.NewClient(&redis.Options{Addr: admin.Options().Addr, Username: q.name, Password: secret, ReadTimeout: time.Minute})
		t.Cleanup(func() { _ = client.Close() })
		return redisstream.NewPublisher(client, "")
	}}
}
