package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// flakyDB fails statements before or after they run. Once it is dead, like its
// crashed process, no statement reaches the database.
type flakyDB struct {
	*sql.DB
	mu          sync.Mutex
	scripted    []bool // whether each next statement fails; then randomFault decides
	randomFault func() (before, after, dies bool)
	dead        bool
}

var errConnectionLost = errors.New("the connection is gone")

func (s *flakyDB) nextFault() (before, after bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.scripted) > 0 {
		before, s.scripted = s.scripted[0], s.scripted[1:]
		return before, false
	}
	if s.dead || s.randomFault == nil {
		return s.dead, false
	}
	before, after, s.dead = s.randomFault()
	return before, after || s.dead
}

func (s *flakyDB) die() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dead = true
}

func (s *flakyDB) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	before, after := s.nextFault()
	if before {
		return nil, errConnectionLost
	}
	rows, err := s.DB.QueryContext(ctx, query, args...)
	if err != nil || !after {
		return rows, err
	}
	for rows.Next() { // let the statement finish
	}
	return nil, errors.Join(errConnectionLost, rows.Close(), rows.Err())
}

func (s *flakyDB) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	before, after := s.nextFault()
	if before {
		return nil, errConnectionLost
	}
	done, err := s.DB.ExecContext(ctx, query, args...)
	if after {
		return nil, errConnectionLost
	}
	return done, err
}

// Random histories mix database faults, broker faults and relay crashes. Only committed
// events are published, and each key's first publications are in commit order.
func TestEveryCommittedEventIsPublishedInOrderDespiteFaults(t *testing.T) {
	t.Parallel()
	histories, steps := 4, 60
	if soak() {
		histories, steps = 300, 200
	}
	for name, open := range map[string]func(testing.TB) *testOutbox{"postgres": openPostgres, "sqlite": openSQLite} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for i := 0; i < histories && !t.Failed(); i++ {
				// A subtest, so that each history closes its connections.
				t.Run(fmt.Sprint(i), func(t *testing.T) {
					h := newHistory(t, open(t))
					for range steps {
						h.step()
					}
					h.finish()
				})
			}
		})
	}
}

// history is one random run of writers and three relays over one outbox.
type history struct {
	t              *testing.T
	outbox         *testOutbox
	random         *rand.Rand
	relays         []*outbox.Relay
	dbs            []*flakyDB
	open           map[string]*writer // by the key that they hold
	committed      map[string][]string
	allowed        map[string]string // body by ID
	firstPublished map[string][]string
	seen           map[string]bool
	nested         bool // another relay is running inside a paused one's Publish
	faultsOff      bool
	n              int // events written so far
}

// writer is an open transaction with events of one key.
type writer struct {
	events           []outbox.Event
	commit, rollback func()
}

func newHistory(t *testing.T, w *testOutbox) *history {
	t.Helper()
	h := &history{
		t: t, outbox: w, open: map[string]*writer{}, committed: map[string][]string{},
		allowed: map[string]string{}, firstPublished: map[string][]string{}, seen: map[string]bool{},
	}
	h.random = rand.New(rand.NewPCG(testseed.New(t), 0))
	h.relays, h.dbs = make([]*outbox.Relay, 3), make([]*flakyDB, 3)
	for i := range h.relays {
		h.start(i)
	}
	return h
}

// start replaces relay i by a new process.
func (h *history) start(i int) {
	h.t.Helper()
	h.dbs[i] = &flakyDB{DB: h.outbox.db, randomFault: func() (bool, bool, bool) {
		if h.faultsOff {
			return false, false, false
		}
		return h.oneIn(25), h.oneIn(25), h.oneIn(40) // fail before the statement, fail after it, crash
	}}
	h.relays[i] = h.outbox.newRelay(h.t, outbox.PublisherFunc(func(ctx context.Context, got []outbox.Message) []error { return h.publish(ctx, i, got) }),
		func(c *outbox.RelayConfig) {
			c.DB, c.AttemptsMax, c.Batch = h.outbox.wrap(h.dbs[i]), 3, 1+h.random.IntN(20)
		})
	outbox.Indexed(h.relays[i]).Store(h.oneIn(2))
}

// oneIn is true with probability 1/n.
func (h *history) oneIn(n int) bool { return h.random.IntN(n) == 0 }

func (h *history) step() {
	switch h.random.IntN(8) {
	case 0, 1, 2:
		h.write()
	case 3:
		h.endTransaction()
	case 4:
		h.outbox.advance(h.t, time.Duration(h.random.IntN(90_000))*time.Millisecond)
	case 5:
		h.start(h.random.IntN(len(h.relays)))
	default:
		h.round(h.t.Context(), h.random.IntN(len(h.relays)))
	}
}

// round runs one round of a relay. It first clears the backoffs that run on real
// time, so that a seed reproduces.
func (h *history) round(ctx context.Context, relay int) {
	r := h.relays[relay]
	outbox.ResetBlockedSlots(r)
	outbox.ResumeTopics(r)
	_, _ = outbox.Round(r, ctx) // failures are injected
}

func (h *history) write() {
	key := []string{"", "a", "b", "c", "d"}[h.random.IntN(5)]
	if key != "" && h.open[key] != nil {
		return // a second writer of the key would block
	}
	tx, commit, rollback := h.outbox.begin(h.t)
	w := &writer{commit: commit, rollback: rollback}
	for range 1 + h.random.IntN(4) {
		h.n++
		w.events = append(w.events, outbox.Event{ID: fmt.Sprintf("%s%d", key, h.n), Key: key, Body: []byte(fmt.Sprint(h.n))})
	}
	_, err := h.outbox.box.Write(h.t.Context(), tx, w.events...)
	mustSucceed(h.t, err)
	if key == "" {
		key = fmt.Sprint(h.n) // any number of these are open at once
	}
	h.open[key] = w
	if tx.Dialect() == sqltx.DialectSQLite {
		h.endTransaction() // SQLite has one writer at a time
	}
}

// endTransaction commits a transaction or rolls it back.
func (h *history) endTransaction() {
	if len(h.open) == 0 {
		return
	}
	key := slices.Sorted(maps.Keys(h.open))[h.random.IntN(len(h.open))]
	w := h.open[key]
	delete(h.open, key)
	if h.oneIn(4) {
		w.rollback()
		return
	}
	w.commit()
	for _, e := range w.events {
		h.committed[e.Key] = append(h.committed[e.Key], e.ID)
		h.allowed[e.ID] = string(e.Body)
	}
}

// publish simulates a broker with random faults, and records what it accepts.
func (h *history) publish(ctx context.Context, relay int, got []outbox.Message) []error {
	errs := make([]error, len(got))
	for i, m := range got {
		if !h.faultsOff {
			errs[i] = h.fault(ctx, relay)
		}
		if errors.Is(errs[i], outbox.ErrUnavailable) || errors.Is(errs[i], errBroken) {
			continue
		}
		if body, ok := h.allowed[m.ID]; !ok || body != string(m.Body) {
			h.t.Errorf("published %+v, which was never committed", m)
		}
		if !h.seen[m.ID] {
			h.seen[m.ID] = true
			h.firstPublished[m.Key] = append(h.firstPublished[m.Key], m.ID)
		}
	}
	return errs
}

var errAmbiguous = errors.New("published, and the reply was lost")

// fault returns the broker's response to one message. It may also crash or pause the relay.
func (h *history) fault(ctx context.Context, relay int) error {
	switch h.random.IntN(12) {
	case 0:
		return errBroken
	case 1:
		return fmt.Errorf("away: %w", outbox.ErrUnavailable)
	case 2:
		return errAmbiguous
	case 3:
		h.dbs[relay].die()
	case 4: // the relay pauses, perhaps past its lease, while another one runs
		if other := (relay + 1) % len(h.relays); !h.nested {
			h.nested = true
			h.outbox.advance(h.t, time.Duration(h.random.IntN(120))*time.Second)
			h.round(ctx, other)
			h.nested = false
		}
	}
	return nil
}

// finish turns faults off, drains the outbox, and compares publications with commits.
func (h *history) finish() {
	for len(h.open) > 0 {
		h.endTransaction()
	}
	h.faultsOff = true
	h.start(0)
	for range 20 {
		h.outbox.advance(h.t, 10*time.Minute)
		parked, err := h.outbox.box.Parked(h.t.Context(), h.outbox.pool, "", 100)
		mustSucceed(h.t, err)
		for _, e := range parked {
			mustSucceed(h.t, h.outbox.box.Requeue(h.t.Context(), h.outbox.pool, e.ID))
		}
		drain(h.t, h.relays[0])
	}
	if b, err := h.outbox.box.Backlog(h.t.Context(), h.outbox.pool); err != nil || b != (outbox.Backlog{}) {
		h.t.Errorf("backlog = %+v, %v, want empty", b, err)
	}
	for key, want := range h.committed {
		if got := h.firstPublished[key]; len(got) != len(want) || key != "" && fmt.Sprint(got) != fmt.Sprint(want) {
			h.t.Errorf("key %q: published %v, committed %v", key, got, want)
		}
	}
}
