package conformance

import (
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// startRelayProgram starts warifu-relay, which publishes the events of the outbox table to a broker.
func (o testOutbox) startRelayProgram(t *testing.T, broker string, flags ...string) *subprocess.Process {
	t.Helper()
	env := []string{
		"DATABASE_URL=" + o.pool.Config().ConnString(), "BROKER_URL=" + broker,
		// With these, the AWS SDK looks nowhere else for credentials.
		"AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_EC2_METADATA_DISABLED=true", "AWS_PROFILE=", "AWS_CONFIG_FILE=" + os.DevNull,
	}
	return subprocess.MustStart(t, command(env, append([]string{filepath.Join(repository, "bin/warifu-relay"), "--poll", "100ms"}, flags...)...))
}

func (o testOutbox) awaitPublished(t *testing.T, p *subprocess.Process) {
	t.Helper()
	p.MustAwait(t, "to empty the outbox", func() bool {
		return must(o.Backlog(t.Context(), sqltx.Postgres(o.pool)))(t) == outbox.Backlog{}
	})
}

func wantExit(t *testing.T, p *subprocess.Process, code int) {
	t.Helper()
	if p.MustAwaitExit(t) != code {
		t.Errorf("exit code %d, want %d", p.ExitCode(), code)
	}
}

func (q *queue) relayURL() string {
	switch q.adapter {
	case "kafka":
		return "kafka://" + q.URL + "," + q.URL
	case "amqp10":
		return strings.Replace(q.URL, "amqp://", "amqp10://guest:guest@", 1)
	case "redis": // the shared server does not sync every write
		return q.URL + "?durability=unchecked"
	case "sqs":
		return "sqs+" + q.URL + "/" + path.Base(path.Dir(q.Name)) + "?region=us-east-1"
	}
	return q.URL
}

func TestRelayProgramPublishesInOrderAndExitsCleanly(t *testing.T) {
	forEachTarget(t, publisherTargets, func(t *testing.T, g target) {
		q, box := newQueue(t, g, queueOptions{ackTimeout: poll.Timeout}), newOutbox(t)
		const events = 5
		for n := range events {
			box.write(t, outbox.Event{ID: strconv.Itoa(n), Key: "k", Topic: q.topic, Body: []byte("x")})
		}
		p := box.startRelayProgram(t, q.relayURL(), "--publish-timeout", "2m", "--lease", "4m")
		box.awaitPublished(t, p)
		p.MustSignal(t, syscall.SIGTERM)
		wantExit(t, p, 0)
		for n, m := range fetch(t, q.source, events) {
			if id := m.Header(consumer.HeaderEventID); id != strconv.Itoa(n) {
				t.Errorf("message %d is event %s, want the event with the same number", n, id)
			}
		}
	})
}

// The Kafka client retries a failed login until the publish times out, which hides the cause.
func TestRelayProgramLogsKafkaLoginErrors(t *testing.T) {
	t.Parallel()
	q, box := newQueue(t, target{adapter: "kafka"}, queueOptions{}), newOutbox(t)
	box.write(t, outbox.Event{Topic: q.topic})
	p := box.startRelayProgram(t, withUser(q.relayURL(), "nobody"))
	poll.Eventually(t, "the broker's error code", func() bool { return strings.Contains(p.Output(), "ILLEGAL_SASL_STATE") })
}

func TestRelayProgramStartsBeforeItsBroker(t *testing.T) {
	t.Parallel()
	dir, port, metrics := t.TempDir(), freePort(), "127.0.0.1:"+freePort()
	broker := natsProgram(dir, port, "--user", "relay", "--pass", "test")
	t.Cleanup(broker.kill)
	address, box := withUser(broker.url, "relay"), newOutbox(t)
	box.write(t, outbox.Event{Topic: "orders"})
	// A wrong table is a usage error, but an unreachable broker is not.
	wantExit(t, box.startRelayProgram(t, address, "--table", "misspelled"), 2)

	p := box.startRelayProgram(t, address, "--metrics-listen", metrics)
	poll.Eventually(t, "the outage in the metrics", func() bool {
		response, err := http.Get("http://" + metrics + "/metrics")
		if err != nil {
			return false
		}
		text := string(must(io.ReadAll(response.Body))(t))
		check(t, response.Body.Close())
		return strings.Contains(text, "outbox_relay_waiting_events 1\n") && !strings.Contains(text, "outbox_relay_failures_total 0\n")
	})
	check(t, broker.start())
	js := must(connectNATS(address))(t)
	defer js.Conn().Close()
	stream := must(js.CreateStream(t.Context(), natsjs.StreamConfig{Name: "orders"}))(t)
	box.awaitPublished(t, p)
	if n := must(stream.Info(t.Context()))(t).State.Msgs; n != 1 {
		t.Errorf("the stream has %d messages, want 1", n)
	}
}
