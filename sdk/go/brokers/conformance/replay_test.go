package conformance

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// A replay runs dead letters through the handler again. Events with the fault "bug" are dead-lettered
// at first, and succeed in a replay. Its result counts the messages that it replayed, that failed
// again, and that it kept without a try. The ledger lists the effects of all worker processes.

// A replay filters by reason, obeys its limit, survives a crash, and sends nothing to the source.
func TestReplayRunsEachFixedDeadLetterOnce(t *testing.T) {
	forEachTarget(t, targets, func(t *testing.T, g target) {
		const fixable, limit = 14, 3
		options := queueOptions{ackTimeout: 3 * time.Second}
		if g.adapter == "jetstream" || g.adapter == "sqs" || g.adapter == "redis" {
			options.ackTimeout *= 3 // a redelivery to a slow worker would duplicate a dead letter
		}
		s := newScenario(t, g, options)
		s.useInbox()
		w := s.startWorker("")
		s.events = s.sendFaulty(fixable, consumer.ReasonHandlerFailed, event{Fault: "bug"})
		s.awaitSettled()
		s.bad = map[string]string{} // only the next two, without an event ID, must stay dead letters
		s.sendBad(consumer.ReasonNoID, event{}, nil)
		s.sendBad(consumer.ReasonNoID, event{}, nil)
		s.awaitSettled()
		s.stopWorker(w)

		failed := []consumer.Reason{consumer.ReasonHandlerFailed}
		s.wantReplay(consumer.ReplayOptions{Reasons: []consumer.Reason{consumer.ReasonNoID}}, fmt.Sprint("replayed=0,failed=2,kept=", fixable))
		s.wantReplay(consumer.ReplayOptions{Reasons: failed, Limit: limit}, fmt.Sprintf("replayed=%d,failed=0", limit))
		if n := len(s.ledger("effect", "")); n != limit {
			t.Errorf("%d effects after a replay with a limit of %d, want the same number", n, limit)
		}

		s.tuning.Replay = &consumer.ReplayOptions{Reasons: failed}
		s.await("a crash", s.startWorker("before-ack").Exited)
		time.Sleep(s.ackTimeout) // the broker hides the crashed replay's messages until then
		s.await("the replayed dead letters to be gone", func() bool {
			return strings.HasPrefix(s.replay(consumer.ReplayOptions{Reasons: failed}), "replayed=0") && len(s.ledger("effect", "")) >= fixable
		})
		if effects := s.ledger("effect", ""); len(effects) != fixable || len(missing(s.events, effects)) > 0 {
			t.Errorf("effects = %v, want each fixed event once", effects)
		}
		s.verifyDeadLetters()
		if n := s.backlog(); n != 0 {
			t.Errorf("the source has %d new messages, which other groups would see", n)
		}
	})
}

// The handler is down, and replays are interrupted twice as often as the dead-letter queue's delivery
// limit allows. RabbitMQ must not drop a dead letter.
func TestInterruptedReplaysLoseNothing(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return g.variant == "quorum" }), func(t *testing.T, g target) {
		const limit, letters = 5, 3
		s := newScenario(t, g, queueOptions{deadLimit: limit})
		s.useInbox()
		w := s.startWorker("")
		s.events = s.sendFaulty(letters, consumer.ReasonHandlerFailed, event{Fault: "bug"})
		s.awaitSettled()
		s.stopWorker(w)

		s.tuning.Outage, s.tuning.Replay = filepath.Join(s.dir, "outage"), &consumer.ReplayOptions{}
		check(t, os.WriteFile(s.tuning.Outage, []byte("unavailable"), 0o600))
		for run := range 2 * limit {
			w := s.startWorker("")
			s.await("a failure", func() bool { return w.Exited() || len(s.ledger("failed", strconv.Itoa(run+1))) > 0 })
			_ = w.Signal(syscall.SIGTERM) // it ends by itself if it puts all dead letters back
			s.await("the replay to stop", w.Exited)
		}
		check(t, os.Remove(s.tuning.Outage))
		s.await("the dead letters to return", func() bool { return s.deadLetters() >= letters })
		for range 2 { // the first may only put them back
			s.replay(consumer.ReplayOptions{})
		}
		if effects := s.ledger("effect", ""); len(effects) != letters || len(missing(s.events, effects)) > 0 {
			t.Errorf("effects = %v, want each event once; deliveries: %v", effects, s.ledger("count", ""))
		}
	})
}

// replay returns the counts of a complete replay.
func (s *scenario) replay(options consumer.ReplayOptions) string {
	s.t.Helper()
	s.tuning.Replay = &options
	var w *subprocess.Process
	s.await("the replay", func() bool {
		w = s.startWorker("")
		// A busy server may shed the replay's first call, before anything is replayed.
		return w.MustAwaitExit(s.t) == 0 || !strings.Contains(w.Output(), "policy: overloaded")
	})
	if w.ExitCode() != 0 {
		s.t.Fatalf("the replay exited with code %d, want 0", w.ExitCode())
	}
	return s.ledger("replay", strconv.Itoa(len(s.workers)-1))[0]
}

func (s *scenario) wantReplay(options consumer.ReplayOptions, want string) {
	s.t.Helper()
	if got := s.replay(options); !strings.HasPrefix(got, want) {
		s.t.Fatalf("replay of %+v: %s, want %s", options, got, want)
	}
}

// The usual set-up creates the JetStream consumer that a replay reads with. Recreating the stream removes it.
func TestJetStreamReplayCreatesItsConsumer(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return g.adapter == "jetstream" }), func(t *testing.T, g target) {
		for _, retention := range []natsjs.RetentionPolicy{natsjs.WorkQueuePolicy, natsjs.LimitsPolicy} {
			s := newScenario(t, g, queueOptions{ackTimeout: time.Minute})
			s.recreateCopyStream(func(c *natsjs.StreamConfig) { c.Retention = retention })
			s.sendFaulty(2, consumer.ReasonHandlerFailed, event{Fault: "bug"})
			s.startWorker("")
			s.awaitSettled()
			s.wantReplay(consumer.ReplayOptions{Limit: 1}, "replayed=1,")
			s.wantReplay(consumer.ReplayOptions{}, "replayed=1,")
		}
	})
}

func (s *scenario) recreateCopyStream(change func(*natsjs.StreamConfig)) {
	js := must(connectNATS(s.URL))(s.t)
	defer js.Conn().Close()
	config := must(js.Stream(s.t.Context(), s.dead.Name))(s.t).CachedInfo().Config
	change(&config)
	check(s.t, js.DeleteStream(s.t.Context(), config.Name))
	must(js.CreateStream(s.t.Context(), config))(s.t)
}

func TestWorkerWarnsIfDeadLettersExpire(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return g.adapter == "jetstream" || g.adapter == "sqs" && !g.ordered() }), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		if g.adapter == "jetstream" {
			s.recreateCopyStream(func(c *natsjs.StreamConfig) { c.MaxAge = time.Hour })
		}
		s.startWorker("")
		s.wantLogLine(consumer.WarnDeadLettersExpire)
	})
}

var natsCluster = sharedServer("nats-cluster", func(dir, port string) (*server, error) {
	routes := []string{"nats://127.0.0.1:" + freePort(), "nats://127.0.0.1:" + freePort()}
	node := func(i int, port string) *server {
		return natsProgram(filepath.Join(dir, port), port, "-n", "n"+port, "--cluster_name", "test", "--cluster", routes[i], "--routes", routes[1-i])
	}
	second := node(1, freePort())
	atExit(second.kill)
	return node(0, port), second.start()
})

func TestWorkerWarnsIfDeadLettersHaveFewerReplicas(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return g.adapter == "jetstream" }), func(t *testing.T, g target) {
		js := must(connectNATS(must(natsCluster())(t).url))(t)
		defer js.Conn().Close()
		replicate := func(name string) {
			poll.Eventually(t, "a replicated stream", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second) // a cluster without a leader does not respond
				defer cancel()
				_, err := js.CreateOrUpdateStream(ctx, natsjs.StreamConfig{Name: name, Subjects: []string{name}, Replicas: 2})
				return err == nil
			})
		}
		replicate(uniqueName())
		s := newScenario(t, g, queueOptions{server: natsCluster})
		replicate(s.name)
		s.startWorker("")
		s.wantLogLine(consumer.WarnFewerReplicas)
	})
}
