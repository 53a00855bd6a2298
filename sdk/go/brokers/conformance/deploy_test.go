package conformance

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// A target is {broker adapter, queue type, TypeScript worker}. A scenario's workers are separate
// processes, numbered from "0", and its ledger lists their deliveries, grants and effects. The consumer
// "regrant" grants an event again once its lease expires. With SingleActive, the workers elect one
// of themselves to consume, and the others stand by.

var quorumTargets = targetsWhere(func(g target) bool { return g.variant == "quorum" })

// newDeployScenario has workers with a retry period, whose adapters know the delivery limit.
// An event with Gated set keeps failing until openGate is called.
func newDeployScenario(t *testing.T, g target, o queueOptions) *scenario {
	t.Helper()
	s := newScenario(t, g, o)
	s.DeliveryLimit = s.deliveryLimit
	s.tuning = tuning{Consumer: "regrant", RetryPeriod: time.Hour, Gate: filepath.Join(s.dir, "gate")}
	check(t, os.WriteFile(s.tuning.Gate, nil, 0o600))
	return s
}

// sendOrdered publishes n events of one key, one after the other. The first has the given fields.
func (s *scenario) sendOrdered(key string, n int, first event) {
	for range n {
		first.ID = fmt.Sprint(s.name, "-", key, "-", len(s.events))
		s.events = append(s.events, first.ID)
		s.publish(s.t, s.message(key, first))
		first = event{SleepMs: first.SleepMs}
	}
}

func (s *scenario) openGate() { check(s.t, os.Remove(s.tuning.Gate)) }

// awaitMore waits for n further ledger lines of this kind, but for no more than there are events.
func (s *scenario) awaitMore(kind string, n int) {
	s.t.Helper()
	want := min(len(s.ledger(kind, ""))+n, len(s.events))
	s.await(fmt.Sprint(want, " of ", kind), func() bool { return len(s.ledger(kind, "")) >= want })
}

// awaitFromLastWorker waits until the newest worker has written n ledger lines of this kind.
func (s *scenario) awaitFromLastWorker(kind string, n int) {
	s.t.Helper()
	s.await(fmt.Sprint(n, " of ", kind), func() bool { return len(s.ledger(kind, strconv.Itoa(len(s.workers)-1))) >= n })
}

// verifyOrderPerKey waits for every event. Each must have run after the one before it with its key.
// Only a killed worker's last effect of a key may repeat.
func (s *scenario) verifyOrderPerKey(killed ...string) {
	s.t.Helper()
	s.await("every effect", func() bool { return len(missing(s.events, s.ledger("effect", ""))) == 0 })
	keyOf := func(id string) string { return strings.Split(id, "-")[1] }
	mayRepeat := map[string]int{}
	for _, worker := range killed {
		last := map[string]string{}
		for _, id := range s.ledger("effect", worker) {
			last[keyOf(id)] = id
		}
		for _, id := range last {
			mayRepeat[id]++
		}
	}
	seen, latest := map[string]bool{}, map[string]int{}
	for _, id := range s.ledger("effect", "") {
		n := slices.Index(s.events, id)
		if seen[id] {
			mayRepeat[id]--
		}
		if mayRepeat[id] < 0 {
			s.t.Errorf("the effect of %s was repeated", id)
		}
		if n < latest[keyOf(id)] && (s.adapter != "sqs" || s.ordered()) {
			s.t.Errorf("%s ran after the later event %s of the same key", id, s.events[latest[keyOf(id)]])
		}
		seen[id], latest[keyOf(id)] = true, n
	}
}

// Each step stops or kills the active worker. With SingleActive, its successor is already running.
func TestRandomRestartsKeepTheOrder(t *testing.T) {
	for name, single := range map[string]bool{"one worker": false, "single active": true} {
		t.Run(name, func(t *testing.T) {
			chosen := targetsWhere(func(g target) bool {
				return g.variant != "transactional" && !(single && g.adapter == "sqs" && !g.ordered())
			})
			forEachTarget(t, chosen, func(t *testing.T, g target) { testRandomRestarts(t, g, single) })
		})
	}
}

func testRandomRestarts(t *testing.T, g target, single bool) {
	t.Helper()
	const steps, orderKeys, eventsPerStep = 5, 3, 18
	seed := uint64(1)
	if os.Getenv("WARIFU_SOAK") != "" {
		seed = rand.Uint64()
	}
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, uint64(slices.Index(targets, g))))
	s := newDeployScenario(t, g, queueOptions{})
	s.tuning.SingleActive, s.tuning.DrainTimeout = single, 5*time.Second
	for range (steps + 1) * eventsPerStep {
		s.sendOrdered(strconv.Itoa(random.IntN(orderKeys)), 1, event{SleepMs: 20 + random.IntN(60)})
	}
	var killed []string
	active := s.startWorker("")
	for step, rank := range random.Perm(steps) {
		var next *subprocess.Process
		s.awaitMore("effect", 1+random.IntN(eventsPerStep/2))
		if single {
			next = s.startWorker("")
			s.wantLogLine("standing by")
			s.sendOrdered("0", eventsPerStep/2, event{SleepMs: 40}) // the backlog may have ended meanwhile
		}
		time.Sleep(time.Duration(random.IntN(80)) * time.Millisecond)
		// Two of the steps, chosen at random, kill the worker. The others stop it cleanly.
		if rank < 2 {
			active.Kill()
			killed = append(killed, strconv.Itoa(step))
		} else {
			s.stopWorker(active)
		}
		if active = next; single {
			start := time.Now()
			s.wantLogLine("is active")
			t.Log("killed:", rank < 2, "takeover:", time.Since(start))
		} else {
			active = s.startWorker("")
			s.await("the worker to connect", func() bool { return len(s.ledger("connected", strconv.Itoa(step+1))) > 0 })
		}
	}
	s.verifyOrderPerKey(killed...)
}

func TestCleanRestartsKeepTheOrderOnAQuorumQueue(t *testing.T) {
	forEachTarget(t, quorumTargets, func(t *testing.T, g target) {
		const restarts, step = 12, 16
		s := newDeployScenario(t, g, queueOptions{})
		for range restarts {
			for len(s.events)-len(s.ledger("effect", "")) < 3*step {
				s.sendOrdered(strconv.Itoa(len(s.events)%4), 1, event{SleepMs: 20})
			}
			w := s.startWorker("")
			s.awaitFromLastWorker("effect", step/2)
			s.stopWorker(w)
		}
		s.startWorker("")
		s.verifyOrderPerKey()
	})
}

// The worker holds several prefetches behind a failing message. The last restarts come while it processes them.
func TestMessagesBehindAFailingOneKeepTheirOrderAcrossDeploys(t *testing.T) {
	chosen := targetsWhere(func(g target) bool { return g.variant == "quorum" || g.adapter == "jetstream" || g.adapter == "redis" })
	forEachTarget(t, chosen, func(t *testing.T, g target) {
		const held = 6 * concurrency
		s := newDeployScenario(t, g, queueOptions{deliveryLimit: 20})
		s.sendOrdered("k", held, event{Gated: true, SleepMs: 30})
		for deploy := range 5 {
			w := s.startWorker("")
			s.awaitFromLastWorker("delivered", held)
			if deploy == 3 {
				w.Kill()
			} else {
				s.stopWorker(w)
			}
		}
		s.openGate()
		for range 2 {
			w := s.startWorker("")
			s.sendOrdered("k", 3, event{SleepMs: 30}) // a slow test may have let the backlog end
			s.awaitFromLastWorker("effect", 3)
			s.stopWorker(w)
		}
		s.startWorker("")
		s.verifyOrderPerKey()
	})
}

func TestKilledWorkerGetsItsMessagesBackFirst(t *testing.T) {
	for _, n := range []int{1, concurrency} {
		t.Run(fmt.Sprint("concurrency ", n), func(t *testing.T) {
			forEachTarget(t, targetsWhere(func(g target) bool { return g.adapter == "jetstream" || g.adapter == "redis" }), func(t *testing.T, g target) {
				s := newDeployScenario(t, g, queueOptions{ackTimeout: 6 * time.Second})
				s.tuning.Concurrency = n
				s.sendOrdered("k", 30, event{SleepMs: 50})
				w := s.startWorker("")
				s.awaitMore("effect", 4)
				w.Kill()
				s.startWorker("")
				s.verifyOrderPerKey("0")
			})
		})
	}
}

func TestRestartDuringAWarifuOutageRepeatsNoEffect(t *testing.T) {
	forEachTarget(t, onePerAdapter, func(t *testing.T, g target) { testRestartDuringOutage(t, g, false) })
}

func TestRestartAfterALostConnectionInAWarifuOutageRepeatsNoEffect(t *testing.T) {
	forEachTarget(t, quorumTargets, func(t *testing.T, g target) { testRestartDuringOutage(t, g, true) })
}

// Handlers have their effects while Warifu is down, so the worker cannot store their completions.
// It is then replaced, and its successor must not run those events again.
func testRestartDuringOutage(t *testing.T, g target, losesConnection bool) {
	t.Helper()
	s := newDeployScenario(t, g, queueOptions{})
	s.warifu = must(startWarifu(s.dir))(t)
	t.Cleanup(func() { s.warifu.Kill() })
	check(t, s.warifu.declare("regrant", "REGRANT", 10*time.Second))
	// These two are released, so Kafka may deliver the parked records behind them again.
	s.sendOrdered("a", 1, event{Gated: true})
	s.sendOrdered("b", 1, event{Gated: true})
	for i := range concurrency / 2 {
		s.sendOrdered(strconv.Itoa(i), 1, event{SleepMs: 3000})
	}
	var proxy *faultProxy
	if losesConnection {
		proxy = newFaultProxy(t, strings.TrimPrefix(s.URL, "amqp://"))
		s.URL = "amqp://" + proxy.address
	}
	w := s.startWorker("")
	s.await("the grants", func() bool { return len(missing(s.events, s.ledger("granted", ""))) == 0 })
	s.warifu.Kill()
	s.awaitFromLastWorker("effect", concurrency/2)
	if losesConnection {
		for conn := range proxy.clients.Range {
			_ = conn.(net.Conn).Close() // some have ended
		}
		s.wantLogLine("retrying", "fetch")
	}
	s.stopWorker(w)
	s.openGate()
	s.startWorker("")
	check(t, s.warifu.start())
	s.await("all messages", func() bool { return len(missing(s.messages, s.ledger("settled", ""))) == 0 })
	s.verifyOrderPerKey()
}

// The handler fails after its effect. No new worker gets a grant, because the retry is not due yet.
func TestDeploysAddNoRunToAMessageThatFailsAfterItsEffect(t *testing.T) {
	forEachTarget(t, loopTargets(), func(t *testing.T, g target) {
		s := newDeployScenario(t, g, queueOptions{})
		s.tuning.RetryPeriod = 24 * time.Hour // the second run is due after 22 minutes
		s.sendOrdered("k", 2, event{FailAfterEffect: true})
		for deploy := range 4 {
			w := s.startWorker("")
			if deploy == 0 {
				s.wantLogLine("handler failed")
			} else {
				s.awaitFromLastWorker("delivered", 1)
				time.Sleep(2 * time.Second) // a deferred claim leaves no trace; the worker sends one each second
			}
			if s.stopWorker(w); len(s.ledger("effect", "")) != 1 || strings.Contains(w.Output(), "runs alone") {
				t.Fatalf("effects after %d deploys = %v, want one, and no message treated as a crash", deploy, s.ledger("effect", ""))
			}
		}
		record := must(s.claims("get", "--output", "json", "regrant", s.events[0]))(t)
		if !strings.Contains(strings.ReplaceAll(record, " ", ""), `"attempt":1`) {
			t.Errorf("record = %s, want only one attempt", record)
		}
	})
}

// claims runs a subcommand of `warifu claims`.
func (s *scenario) claims(args ...string) (string, error) {
	out, err := command(s.warifu.ClientEnv(), append([]string{s.warifu.binary, "claims"}, args...)...).Output()
	return string(out), err
}

// sendFollowers publishes messages that the ledger's checks leave out.
func (s *scenario) sendFollowers(key string, n int) {
	followers := make([]outbox.Message, n)
	for i := range followers {
		id := fmt.Sprint(s.name, "-follower-", i)
		followers[i].Event = outbox.Event{ID: id, Key: key, Body: fmt.Appendf(nil, `{"id":%q}`, id)}
	}
	s.publish(s.t, followers...)
}

func TestBlockedKeyStopsOnlyItsKafkaPartition(t *testing.T) {
	forEachTarget(t, []target{{adapter: "kafka"}, {"kafka", "", true}}, func(t *testing.T, g target) {
		const followers = 4300
		s := newDeployScenario(t, g, queueOptions{})
		s.sendOrdered("busy", 1, event{Gated: true})
		s.sendFollowers("busy", followers)
		s.startWorker("")
		// The worker holds up to 4096 waiting records of a partition, besides those that it handles.
		s.awaitFromLastWorker("delivered", 4096+concurrency)
		for i := range 2 * orderKeyCount {
			s.sendOrdered(strconv.Itoa(i), 1, event{})
		}
		s.awaitFromLastWorker("effect", 1)
		if n := len(s.ledger("delivered", "")); n >= followers {
			t.Errorf("the worker has fetched %d records, want it to pause the blocked partition", n)
		}
	})
}

// The worker logs a `warifu claims resolve` command for an event that blocks its key. The test runs it.
func TestLoggedResolveCommandUnblocksTheKey(t *testing.T) {
	// SQS is left out: a FIFO group delivers no further messages until those of one response are deleted.
	forEachTarget(t, slices.DeleteFunc(slices.Clone(loopTargets()), func(g target) bool { return g.adapter == "sqs" }), func(t *testing.T, g target) {
		const followers = 300
		s := newDeployScenario(t, g, queueOptions{ackTimeout: 30 * time.Second})
		s.tuning.RetryPeriod = 24 * time.Hour
		s.sendOrdered("busy", 1, event{FailAfterEffect: true})
		s.sendFollowers("busy", followers)
		w := s.startWorker("")
		s.wantLogLine("warifu claims resolve")
		fix := regexp.MustCompile(" claims resolve .*? regrant " + s.events[0]).FindString(w.Output())
		check(t, run(command(s.warifu.ClientEnv(), "sh", "-c", `"$0"`+fix+" --yes", s.warifu.binary)))
		s.awaitFromLastWorker("effect", 1+followers)
	})
}

func TestSingleActiveRefusesAStandardSQSQueue(t *testing.T) {
	forEachTarget(t, []target{{adapter: "sqs"}, {"sqs", "", true}}, func(t *testing.T, g target) {
		s := newDeployScenario(t, g, queueOptions{})
		s.tuning.SingleActive = true
		s.wantConfigError()
	})
}
