package conformance

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

const (
	// shortLease is for tests that wait for a lease to expire. On a busy machine it can also expire
	// under a healthy worker, so the other tests have longLease.
	shortLease    = 3 * time.Second
	longLease     = 30 * time.Second
	orderKeyCount = 10
)

// event is a message's body.
type event struct {
	ID      string `json:"id,omitempty"`
	Poison  bool   `json:"poison,omitempty"`
	SleepMs int    `json:"sleepMs,omitempty"`
	// FailAfterEffect leaves the event in doubt: only an operator can decide whether it runs again.
	FailAfterEffect bool `json:"failAfterEffect,omitempty"`
	// Gated fails without an effect while the file tuning.Gate exists.
	Gated bool `json:"gated,omitempty"`
	// Fault is "hang", "crash", or "bug", which is a permanent error that a replay has fixed.
	Fault   string `json:"fault,omitempty"`
	Padding string `json:"padding,omitempty"`
}

// scenario is one queue with its worker processes. The workers append a line to a shared
// ledger file for each delivery, grant, effect, parking and settlement. To park a message is to
// move it to a second queue for a later retry. It has settled once it is acknowledged for good,
// with or without a dead letter.
type scenario struct {
	*queue
	t                *testing.T
	warifu           *warifuServer
	dir              string
	database         *pgx.Conn // for the inbox
	workers          []*subprocess.Process
	extraHandlerTime time.Duration // added to the handler time of new events
	idSource         string        // see workerConfig
	clients          string        // see clientsEnv
	tuning           tuning        // of the workers that start next

	events   []string          // IDs of the events that must have an effect, in the order of publication
	messages []string          // the outbox ID of every message
	bad      map[string]string // the dead-letter reason of each bad message
	operator operator
}

func newScenario(t *testing.T, g target, o queueOptions) *scenario {
	t.Helper()
	s := &scenario{queue: newQueue(t, g, o), t: t, warifu: must(sharedWarifu())(t), dir: t.TempDir(), bad: map[string]string{}}
	s.tuning = tuning{Consumer: "orders", MaxAttempts: 3}
	s.operator = operator{Consumer: "orders", Prefix: s.name + "-"}
	check(t, os.WriteFile(filepath.Join(s.dir, "ledger"), nil, 0o600))
	return s
}

// useShortLease selects the consumer "hold". It has shortLease, and an expired lease puts an event in doubt.
func (s *scenario) useShortLease() { s.tuning.Consumer, s.operator.Consumer = "hold", "hold" }

// useInbox makes the workers deduplicate in their own database, in the transaction of the effect.
func (s *scenario) useInbox() {
	s.database = must(pgx.Connect(s.t.Context(), testdb.Schema(s.t)))(s.t)
	s.t.Cleanup(func() { _ = s.database.Close(context.Background()) })
	must(s.database.Exec(s.t.Context(), must(inbox.DDL("postgres", ""))(s.t)+"CREATE TABLE effects (n serial, id text)"))(s.t)
}

// startWorker starts a worker process. If crash names a crash point, the worker kills itself there.
func (s *scenario) startWorker(crash string) *subprocess.Process {
	config := workerConfig{Source: s.source, Worker: strconv.Itoa(len(s.workers)), Ledger: filepath.Join(s.dir, "ledger"), Crash: crash, Tuning: s.tuning}
	config.IDSource, config.IDPrefix = s.idSource, s.operator.Prefix
	if s.database != nil {
		config.Database = s.database.Config().ConnString()
	}
	if s.variant == "transactional" {
		// A replacement reuses the ID of the worker that it replaces, which aborts that worker's transaction.
		replaced := slices.IndexFunc(s.workers, (*subprocess.Process).Exited)
		if replaced < 0 {
			replaced = len(s.workers)
		}
		config.Source.TransactionalID = fmt.Sprint(s.name, "-", replaced)
	}
	env := append(s.warifu.ClientEnv(), workerEnv+"="+string(must(json.Marshal(config))(s.t)), "AWS_EC2_METADATA_DISABLED=true")
	args := []string{must(os.Executable())(s.t)}
	if s.typescript {
		args, env = must(typeScriptWorker())(s.t), append(env, "NODE_EXTRA_CA_CERTS=") // parsing them takes longer than starting Node
		if versions := cmp.Or(s.clients, os.Getenv(clientsEnv)); versions != "" {
			args, env = workerWithClients(), append(env, clientsEnv+"="+versions)
		}
	}
	w := subprocess.MustStart(s.t, command(env, args...))
	s.workers = append(s.workers, w)
	return w
}

func (s *scenario) lastWorker() *subprocess.Process { return s.workers[len(s.workers)-1] }

// message returns the next message, with the ID m0, m1 and so on, and expects it to settle.
func (s *scenario) message(key string, e event) outbox.Message {
	id := fmt.Sprint("m", len(s.messages))
	s.messages = append(s.messages, id)
	return outbox.Message{Event: outbox.Event{ID: id, Key: key, Body: must(json.Marshal(e))(s.t)}}
}

// sendRounds publishes rounds of one new event per key. Every third event is sent twice.
func (s *scenario) sendRounds(rounds int) {
	for range rounds {
		var originals, duplicates []outbox.Message
		for range orderKeyCount {
			n := len(s.events)
			// Handlers take different times, so only ordering keeps a key's events in order.
			key, e := strconv.Itoa(n%orderKeyCount), event{ID: fmt.Sprint(s.name, "-", n), SleepMs: n*7%30 + int(s.extraHandlerTime.Milliseconds())}
			s.events, originals = append(s.events, e.ID), append(originals, s.message(key, e))
			if n%3 == 0 {
				duplicates = append(duplicates, s.message(key, e))
			}
		}
		s.publish(s.t, originals...)
		s.publish(s.t, duplicates...)
	}
}

// sendBad publishes a message that must be dead-lettered with the given reason.
func (s *scenario) sendBad(reason consumer.Reason, e event, headers map[string]string) {
	m := s.message("0", e)
	m.Headers, s.bad[m.ID] = headers, string(reason)
	s.publish(s.t, m)
}

// ledger returns the subjects of one kind of line, written by one worker or, with "", by all.
func (s *scenario) ledger(kind, worker string) (subjects []string) {
	if kind == "effect" && s.database != nil {
		return must(pgx.CollectRows(must(s.database.Query(s.t.Context(), "SELECT id FROM effects ORDER BY n"))(s.t), pgx.RowTo[string]))(s.t)
	}
	for _, line := range s.ledgerLines(kind) {
		if worker == "" || line.worker == worker {
			subjects = append(subjects, line.subject)
		}
	}
	return subjects
}

type ledgerLine struct{ subject, worker string }

// ledgerLines returns the file's lines of one kind.
func (s *scenario) ledgerLines(kind string) (lines []ledgerLine) {
	for line := range strings.Lines(string(must(os.ReadFile(filepath.Join(s.dir, "ledger")))(s.t))) {
		if f := strings.Fields(line); len(f) == 3 && f[0] == kind && strings.HasSuffix(line, "\n") {
			lines = append(lines, ledgerLine{f[1], f[2]})
		}
	}
	return lines
}

// missing returns the elements of want that got lacks.
func missing(want, got []string) []string {
	found := make(map[string]bool, len(got))
	for _, id := range got {
		found[id] = true
	}
	return slices.DeleteFunc(slices.Clone(want), func(id string) bool { return found[id] })
}

func (s *scenario) await(what string, done func() bool) {
	s.t.Helper()
	if poll.UntilTrue(s.t.Context(), done) != nil {
		s.t.Fatalf("%s: timed out waiting for %s; no effect: %v; unsettled: %v; never delivered: %v", s.target, what,
			missing(s.events, s.ledger("effect", "")), missing(s.messages, s.ledger("settled", "")), missing(s.messages, s.ledger("delivered", "")))
	}
}

// awaitSettled waits until every message has settled, while an operator resolves in-doubt events.
func (s *scenario) awaitSettled() {
	s.t.Helper()
	s.awaitSettledAnd(func() bool { return true })
}

// awaitSettledAnd is awaitSettled with one more condition.
func (s *scenario) awaitSettledAnd(done func() bool) {
	s.t.Helper()
	s.await("all messages", func() bool {
		if last := s.lastWorker(); last.Exited() {
			s.t.Fatalf("%s: the worker exited unexpectedly with code %d", s.target, last.ExitCode())
		}
		if len(s.ledger("parked", "")) > 0 {
			s.operator.Warifu = s.warifu
			check(s.t, s.operator.Resolve(s.t.Context(), func() []string { return s.ledger("effect", "") }))
		}
		return len(missing(s.messages, s.ledger("settled", ""))) == 0 && done()
	})
}

// stopWorker sends SIGTERM and checks that the worker shuts down cleanly.
func (s *scenario) stopWorker(w *subprocess.Process) {
	s.t.Helper()
	w.MustSignal(s.t, syscall.SIGTERM)
	s.await("a worker to stop", w.Exited)
	if w.ExitCode() != 0 {
		s.t.Errorf("%s: the worker exited with code %d, want 0", s.target, w.ExitCode())
	}
}

// verifyExactlyOnce checks the ledger: each event had one effect, and only the bad messages
// were dead-lettered. It returns the dead letters by outbox ID.
func (s *scenario) verifyExactlyOnce() map[string]consumer.Message {
	s.t.Helper()
	// A worker acknowledges a superseded parked copy. That counts as settled, although its successor still waits.
	s.awaitSettledAnd(func() bool {
		return len(s.ledger("parked", "")) == 0 || len(missing(s.events, s.ledger("effect", ""))) == 0
	})
	effects := s.ledger("effect", "")
	if lost := missing(s.events, effects); len(lost) > 0 || len(effects) != len(s.events) {
		s.t.Errorf("%s: %d effects of %d events, want one each; lost: %v; effects: %v", s.target, len(effects), len(s.events), lost, effects)
	}
	// Parking lets later events of a key go first.
	if s.ordered() && len(s.ledger("parked", "")) == 0 {
		last := map[int]int{}
		for _, id := range effects {
			n := slices.Index(s.events, id)
			if n < last[n%orderKeyCount] {
				s.t.Errorf("%s: event %d ran after event %d of the same key", s.target, n, last[n%orderKeyCount])
			}
			last[n%orderKeyCount] = n
		}
	}
	return s.verifyDeadLetters()
}

func (s *scenario) verifyDeadLetters() map[string]consumer.Message {
	s.t.Helper()
	var count int
	s.await("the dead letters", func() bool { count = s.deadLetters(); return count >= len(s.bad) })
	dead, reasons := map[string]consumer.Message{}, map[string]string{}
	for _, m := range fetch(s.t, s.dead, count) {
		id := m.Header(consumer.HeaderEventID)
		dead[id], reasons[id] = m, m.Header(consumer.HeaderReason)
	}
	if !maps.Equal(reasons, s.bad) {
		s.t.Errorf("%s: dead letters = %v, want %v", s.target, reasons, s.bad)
	}
	return dead
}

// fetch takes n messages off a source.
func fetch(t *testing.T, s source, n int) (messages []consumer.Message) {
	t.Helper()
	if n == 0 {
		return nil
	}
	ctx := timeoutContext(t)
	session := must(openBroker(t, s).Connect(ctx, consumer.Subscription{MaxInFlight: n}))(t)
	defer func() { check(t, session.Close(ctx)) }()
	for len(messages) < n {
		check(t, ctx.Err())
		check(t, session.Fetch(ctx, n-len(messages), func(d consumer.Delivery) {
			messages = append(messages, d.Message)
			check(t, d.Receipt.Ack(ctx, nil))
		}))
	}
	return messages
}

func timeoutContext(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	t.Cleanup(cancel)
	return ctx
}
