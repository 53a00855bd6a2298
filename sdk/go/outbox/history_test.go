package outbox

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

	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// shaky is a database whose answers fail, before or after the statement ran. It
// is dead, when its process is: nothing reaches the database any more.
type shaky struct {
	*sql.DB
	mu     sync.Mutex
	before []bool // what fails next; then chance decides
	chance func() (before, after, dies bool)
	dead   bool
}

var errShaky = errors.New("the connection is gone")

func (s *shaky) fate() (before, after bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.before) > 0 {
		before, s.before = s.before[0], s.before[1:]
		return before, false
	}
	if s.dead || s.chance == nil {
		return s.dead, false
	}
	before, after, s.dead = s.chance()
	return before, after || s.dead
}

func (s *shaky) die() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dead = true
}

func (s *shaky) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	before, after := s.fate()
	if before {
		return nil, errShaky
	}
	rows, err := s.DB.QueryContext(ctx, query, args...)
	if err != nil || !after {
		return rows, err
	}
	for rows.Next() { // the database has done it all
	}
	return nil, errors.Join(errShaky, rows.Close(), rows.Err())
}

func (s *shaky) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	before, after := s.fate()
	if before {
		return nil, errShaky
	}
	done, err := s.DB.ExecContext(ctx, query, args...)
	if after {
		return nil, errShaky
	}
	return done, err
}

// TestHistories: whatever fails, and whoever dies when, each committed event is
// published, no other is, and each key's first publications are in the order of
// commits.
func TestHistories(t *testing.T) {
	t.Parallel()
	histories, steps := 4, 60
	if soak() {
		histories, steps = 300, 200
	}
	for name, open := range map[string]func(testing.TB) *world{"postgres": openPostgres, "sqlite": openSQLite} {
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

type history struct {
	t         *testing.T
	w         *world
	random    *rand.Rand
	relays    []*Relay
	dbs       []*shaky
	open      map[string]*writer // by the key that they hold
	committed map[string][]string
	allowed   map[string]string // body by ID
	first     map[string][]string
	seen      map[string]bool
	nested    bool
	calm      bool
	n         int
}

// writer is an open transaction with events of one key.
type writer struct {
	events           []Event
	commit, rollback func()
}

func newHistory(t *testing.T, w *world) *history {
	t.Helper()
	h := &history{
		t: t, w: w, open: map[string]*writer{}, committed: map[string][]string{},
		allowed: map[string]string{}, first: map[string][]string{}, seen: map[string]bool{},
	}
	h.random = rand.New(rand.NewPCG(testseed.New(t), 0))
	h.relays, h.dbs = make([]*Relay, 3), make([]*shaky, 3)
	for i := range h.relays {
		h.start(i)
	}
	return h
}

// start replaces relay i by a new process.
func (h *history) start(i int) {
	h.t.Helper()
	h.dbs[i] = &shaky{DB: h.w.db, chance: func() (bool, bool, bool) {
		if h.calm {
			return false, false, false
		}
		return h.one(25), h.one(25), h.one(40)
	}}
	h.relays[i] = h.w.relay(h.t, PublisherFunc(func(ctx context.Context, got []Message) []error { return h.publish(ctx, i, got) }),
		func(c *RelayConfig) {
			c.DB, c.AttemptsMax, c.Batch = h.w.over(h.dbs[i]), 3, 1+h.random.IntN(20)
		})
	h.relays[i].indexed.Store(h.one(2))
}

// one is true once in n times.
func (h *history) one(n int) bool { return h.random.IntN(n) == 0 }

func (h *history) step() {
	switch h.random.IntN(8) {
	case 0, 1, 2:
		h.write()
	case 3:
		h.end()
	case 4:
		h.w.advance(h.t, time.Duration(h.random.IntN(90_000))*time.Millisecond)
	case 5:
		h.start(h.random.IntN(len(h.relays)))
	default:
		h.round(h.t.Context(), h.random.IntN(len(h.relays)))
	}
}

// round ends the backoffs that run on real time, so that a seed reproduces.
func (h *history) round(ctx context.Context, relay int) {
	r := h.relays[relay]
	r.blocked.reset()
	clear(r.topics.mu.failed)
	_, _ = r.round(ctx) // its failures are the point
}

func (h *history) write() {
	key := []string{"", "a", "b", "c", "d"}[h.random.IntN(5)]
	if key != "" && h.open[key] != nil {
		return // it would wait
	}
	tx, commit, rollback := h.w.begin(h.t)
	w := &writer{commit: commit, rollback: rollback}
	for range 1 + h.random.IntN(4) {
		h.n++
		w.events = append(w.events, Event{ID: fmt.Sprintf("%s%d", key, h.n), Key: key, Body: []byte(fmt.Sprint(h.n))})
	}
	_, err := h.w.box.Write(h.t.Context(), tx, w.events...)
	mustNil(h.t, err)
	if key == "" {
		key = fmt.Sprint(h.n) // any number of these are open at once
	}
	h.open[key] = w
	if tx.Dialect() == sqltx.DialectSQLite {
		h.end() // it has one writer at a time
	}
}

// end commits a transaction or rolls it back.
func (h *history) end() {
	if len(h.open) == 0 {
		return
	}
	key := slices.Sorted(maps.Keys(h.open))[h.random.IntN(len(h.open))]
	w := h.open[key]
	delete(h.open, key)
	if h.one(4) {
		w.rollback()
		return
	}
	w.commit()
	for _, e := range w.events {
		h.committed[e.Key] = append(h.committed[e.Key], e.ID)
		h.allowed[e.ID] = string(e.Body)
	}
}

// publish is what happens in a broker, and around it.
func (h *history) publish(ctx context.Context, relay int, got []Message) []error {
	errs := make([]error, len(got))
	for i, m := range got {
		if !h.calm {
			errs[i] = h.fault(ctx, relay)
		}
		if errors.Is(errs[i], ErrUnavailable) || errors.Is(errs[i], errBroken) {
			continue
		}
		if body, ok := h.allowed[m.ID]; !ok || body != string(m.Body) {
			h.t.Errorf("published %+v, which nobody committed", m)
		}
		if !h.seen[m.ID] {
			h.seen[m.ID] = true
			h.first[m.Key] = append(h.first[m.Key], m.ID)
		}
	}
	return errs
}

var errAmbiguous = errors.New("published, and the reply was lost")

func (h *history) fault(ctx context.Context, relay int) error {
	switch h.random.IntN(12) {
	case 0:
		return errBroken
	case 1:
		return fmt.Errorf("away: %w", ErrUnavailable)
	case 2:
		return errAmbiguous
	case 3:
		h.dbs[relay].die()
	case 4: // paused until after its lease, while another works
		if other := (relay + 1) % len(h.relays); !h.nested {
			h.nested = true
			h.w.advance(h.t, time.Duration(h.random.IntN(120))*time.Second)
			h.round(ctx, other)
			h.nested = false
		}
	}
	return nil
}

// finish lets everything calm down, and looks.
func (h *history) finish() {
	for len(h.open) > 0 {
		h.end()
	}
	h.calm = true
	h.start(0)
	for range 20 {
		h.w.advance(h.t, 10*time.Minute)
		parked, err := h.w.box.Parked(h.t.Context(), h.w.pool, "", 100)
		mustNil(h.t, err)
		for _, e := range parked {
			mustNil(h.t, h.w.box.Requeue(h.t.Context(), h.w.pool, e.ID))
		}
		drain(h.t, h.relays[0])
	}
	if b, err := h.w.box.Backlog(h.t.Context(), h.w.pool); err != nil || b != (Backlog{}) {
		h.t.Errorf("left: %+v, %v", b, err)
	}
	for key, want := range h.committed {
		if got := h.first[key]; len(got) != len(want) || key != "" && fmt.Sprint(got) != fmt.Sprint(want) {
			h.t.Errorf("key %q: published %v, committed %v", key, got, want)
		}
	}
}
