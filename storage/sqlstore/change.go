package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// change is a group of items that one statement changes.
type change struct {
	sql    text
	places []int
	// args are the arrays beside keys and clock, in the order of the statement.
	args []any
	cs   completions
	// drops: bodies may be left that belong to no record any more.
	drops bool
	// completion is set for sqlComplete, and returns an item's.
	completion func(item int) *claim.Completion
}

// changeAll sends each group as a transaction of its own, at the same time: one
// transaction with several groups would lock its keys group by group, and two
// of them could wait for each other. done reports whether an item that was not
// applied shows all the same what it asked for.
func (s *Store) changeAll(ctx context.Context, k *keys, f *found, groups []change, done func(int) bool) error {
	groups = k.used(groups)
	if len(groups) == 1 {
		return s.change(ctx, k, f, &groups[0], done)
	}
	var wg sync.WaitGroup
	for i := range groups {
		wg.Go(func() {
			g := &groups[i]
			if err := s.change(ctx, k, f, g, done); err != nil {
				for _, p := range g.places {
					f.set(k.order[p], storage.Found{Err: err})
				}
			}
		})
	}
	wg.Wait()
	return nil
}

// change sends one group and reads back its keys, in one trip. Completions return
// their records instead, and only those that missed are read, in a second trip.
// When an earlier try may have been executed as well, an item that was not applied
// by the last one may have been by the first: unless it shows, nobody can say.
func (s *Store) change(ctx context.Context, k *keys, f *found, g *change, done func(int) bool) error {
	mine := k.only(g.places)
	var ambiguous bool
	err := s.exec(ctx, s.traffic, writesKeys, func(t *txn) []query {
		ambiguous = t.ambiguous
		for _, p := range g.places {
			f.set(k.order[p], storage.Found{})
		}
		if g.completion != nil {
			return append([]query{s.complete(mine, t.bounds, f, g)}, g.cs.put(k, t.bounds)...)
		}
		return append(g.queries(k, mine, t.bounds, f), s.readBack(mine, t.bounds, f))
	})
	if err != nil {
		return err
	}
	if g.completion != nil {
		s.readMissed(ctx, k, f, g.places)
	}
	for _, p := range g.places {
		if i := k.order[p]; ambiguous && f.items[i].Err == nil && !f.items[i].Applied && !done(i) {
			f.set(i, storage.Found{Err: storage.KeySeen(storage.ErrUnknown)})
		}
	}
	return nil
}

// complete is the statement of a group of completions.
func (s *Store) complete(k *keys, b storetime.Bounds, f *found, g *change) query {
	read := s.reading(k, b, f)
	q := query{sql: sqlComplete, args: slices.Concat(held(b), k.args(), g.args), row: func(r row) error {
		i, err := k.item(r.int2())
		if err != nil {
			return err
		}
		it := &f.items[i]
		it.Applied, it.Now = true, read.asOf(r.time())
		r.grant(&it.Record)
		it.Record.Completion = g.completion(i)
		it.Now = read.timeOf(&it.Record)
		return r.end()
	}}
	if len(g.places) == 1 && s.dialect == Postgres {
		q.sql, q.args = sqlCompleteOne, scalars(q.args)
	}
	return q
}

// readMissed reads the items that were not applied. The others are committed, so
// a failure is the missed items' alone.
func (s *Store) readMissed(ctx context.Context, k *keys, f *found, places []int) {
	var missed []int
	for _, p := range places {
		if !f.items[k.order[p]].Applied {
			missed = append(missed, p)
		}
	}
	if len(missed) == 0 {
		return
	}
	err := s.exec(ctx, s.traffic, readsKeys, func(t *txn) []query { return []query{s.readBack(k.only(missed), t.bounds, f)} })
	if err == nil {
		return
	}
	err = storage.KeySeen(fmt.Errorf("%w: read a record: %v", storage.ErrUnknown, err)) //nolint:errorlint // the cause may say that nothing was applied
	for _, p := range missed {
		f.set(k.order[p], storage.Found{Err: err})
	}
}

// used returns the groups that have items, and one more for the items that are
// in none: those are only read.
func (k *keys) used(groups []change) []change {
	var out []change
	in := make([]bool, len(k.n))
	for _, g := range groups {
		if len(g.places) > 0 {
			out = append(out, g)
		}
		for _, p := range g.places {
			in[p] = true
		}
	}
	var rest change
	for p := range in {
		if !in[p] {
			rest.places = append(rest.places, p)
		}
	}
	if len(rest.places) > 0 {
		out = append(out, rest)
	}
	return out
}

func (g *change) queries(k, mine *keys, b storetime.Bounds, f *found) []query {
	if g.sql == (text{}) {
		return nil
	}
	queries := []query{{
		sql: g.sql, args: append(held(b, mine.args()...), g.args...),
		row: func(r row) error {
			i, err := k.item(r.int2())
			if err != nil {
				return err
			}
			f.items[i].Applied = true
			return r.end()
		},
	}}
	queries = append(queries, g.cs.put(k, b)...)
	if g.drops {
		queries = append(queries, query{sql: sqlBodyDelete, args: mine.named()})
	}
	return queries
}

// Transition implements storage.Store: one trip, and one more for completions
// that miss.
func (s *Store) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	return onKeys(ctx, s, ts, func(t *claim.Transition) *claim.Key { return &t.Key }, s.transition)
}

func (s *Store) transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	key := func(i int) *claim.Key { return &ts[i].Key }
	for i := range ts {
		if ts[i].Kind == claim.Complete && noOutcome(ts[i].Completion) {
			return nil, errNoOutcome
		}
	}
	k, f := sorted(len(ts), key), newFound(len(ts))
	var groups []change
	for _, kind := range []claim.TransitionKind{claim.Complete, claim.Extend, claim.Release} {
		groups = append(groups, transitions(kind, k, ts))
	}
	done := func(i int) bool { return showsOf(&ts[i], &f.items[i].Record) }
	if err := s.changeAll(ctx, k, f, groups, done); err != nil {
		return nil, err
	}
	s.withhold(f, func(i int) bool { return f.items[i].Applied || ts[i].Kind != claim.Extend })
	s.finish(ctx, k, f, key, func(i int) *claim.Completion { return ts[i].Completion }, storage.ErrUnknown)
	return f.items, nil
}

// showsOf reports whether a record tells by itself what became of a transition.
// Its owner's completion stays for as long as it is the owner: there is one
// completion, this one or another. A release shows until the same owner
// completes after all, and an extension not at all.
func showsOf(t *claim.Transition, rec *claim.Record) bool {
	if !rec.Owner(t.Attempt, t.Fence) {
		return false // who takes over hides it
	}
	switch t.Kind {
	case claim.Complete:
		return rec.State == claim.Completed
	case claim.Release:
		return rec.State == claim.Released
	case claim.Extend:
	}
	return false
}

func noOutcome(c *claim.Completion) bool { return c == nil || c.Outcome == claim.NoOutcome }

// errNoOutcome is a bug of the caller: what has no outcome is not complete.
var errNoOutcome = errors.New("sqlstore: a completion has no outcome")

// transitions collects those of one kind.
func transitions(kind claim.TransitionKind, k *keys, ts []claim.Transition) change {
	var g change
	var attempts uuids
	var fences int8s
	var leases intervals
	for p, i := range k.order {
		t := &ts[i]
		if t.Kind != kind {
			continue
		}
		g.places = append(g.places, p)
		attempts, fences = append(attempts, t.Attempt), append(fences, int64(t.Fence))
		leases = append(leases, t.Lease)
		if kind == claim.Complete {
			g.cs.add(p, t.Completion)
		}
	}
	g.args = []any{attempts, fences}
	switch kind {
	case claim.Complete:
		g.sql, g.args = sqlComplete, append(g.args, g.cs.args()...)
		g.completion = func(i int) *claim.Completion { return ts[i].Completion }
	case claim.Extend:
		g.sql, g.args = sqlExtend, append(g.args, leases)
	case claim.Release:
		g.sql = sqlRelease
	}
	return g
}
