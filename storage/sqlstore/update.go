package sqlstore

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/warifu/warifu/internal/txgroup"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// updateGroup is the part of a batch that one UPDATE statement handles. Each item of the batch
// changes one record, but only if that record meets the conditions in the WHERE clause (the guard).
// The positions field lists the group's items as indexes into the batch's keyArrays.
type updateGroup struct {
	sql       sqlText
	positions []int
	// args are the parameters specific to this statement. They come after the parameters common to
	// all updates, which are the bounds on store time and the record keys.
	args        []any
	completions completionArrays
	phase       phase
	basis       basisArrays // of the grants that the update writes
	// dropsBodies is set if the update may discard results. Large result bodies are in a separate
	// table, and must then be deleted too.
	dropsBodies bool
	// returnsRecords is set if the statement returns the records that it changes, without their results.
	returnsRecords bool
	// spills has the positions whose step results are moved out of line after the update.
	spills []int
	// spilled has the positions whose completion has left such results behind.
	spilled []int
	// completion returns an item's completion. It is set only for sqlComplete.
	completion func(item int) *claim.Completion
}

// updateAll calls Store.update for all groups concurrently. Only groups with a phase share a
// transaction. Others would lock keys out of order and could deadlock.
func (s *Store) updateAll(ctx context.Context, k *keyArrays, results *batchResults, groups []updateGroup, outcomeKnown func(int) bool) error {
	groups = k.nonEmptyGroups(groups)
	if len(groups) == 1 {
		return s.update(ctx, k, results, &groups[0], outcomeKnown)
	}
	var wg sync.WaitGroup
	for i, member := range membersOf(ctx, len(groups)) {
		wg.Go(func() {
			g := &groups[i]
			if err := s.update(txgroup.NewContext(ctx, member), k, results, g, outcomeKnown); err != nil {
				for _, p := range g.positions {
					results.set(k.order[p], storage.Found{Err: err})
				}
			}
		})
	}
	wg.Wait()
	return nil
}

// update runs one group's UPDATE and, in the same round trip, a SELECT of its records. For
// completions and saves of steps, the UPDATE itself returns the changed records, and a second round trip reads those
// whose guard failed.
//
// The transaction is retried even if the previous try may have committed (txn.ambiguous). If it did
// commit, the records have already changed, so their guards can fail on the retry. Reporting such
// an item as not applied would be wrong. It fails with ErrUnknown instead, unless the outcomeKnown
// callback can tell from the record what happened.
func (s *Store) update(ctx context.Context, k *keyArrays, results *batchResults, g *updateGroup, outcomeKnown func(int) bool) error {
	groupKeys := k.subset(g.positions)
	var ambiguous bool
	err := s.execShared(ctx, g.phase, func(t *txn) []query {
		ambiguous = t.ambiguous
		for _, p := range g.positions {
			results.set(k.order[p], storage.Found{})
		}
		if g.returnsRecords {
			g.spilled = nil
			return slices.Concat([]query{s.returningQuery(groupKeys, t.bounds, results, g)}, g.completions.putBodies(k, t.bounds), spillQueries(k, g.spills))
		}
		return g.basis.guard(s.dialect, append(g.queries(k, groupKeys, t.bounds, results), s.getQuery(groupKeys, t.bounds, results)))
	})
	if err != nil {
		return err
	}
	if g.returnsRecords {
		s.readUnapplied(ctx, k, results, g.positions)
		s.dropSpilled(ctx, k, g.spilled)
	}
	for _, p := range g.positions {
		if i := k.order[p]; ambiguous && results.items[i].Err == nil && !results.items[i].Applied && !outcomeKnown(i) {
			results.set(i, storage.Found{Err: storage.KeySeen(storage.ErrUnknown)})
		}
	}
	return nil
}

func (s *Store) returningQuery(k *keyArrays, b storetime.Bounds, results *batchResults, g *updateGroup) query {
	read := s.newRecordReader(k, b, results)
	q := query{sql: g.sql, args: slices.Concat(clockArgs(b), k.args(), g.args), row: func(r row) error {
		i, err := k.item(r.int2())
		if err != nil {
			return err
		}
		it := &results.items[i]
		it.Applied, it.Now = true, read.asOf(r.time())
		if spilled := r.grant(&it.Record); g.completion != nil {
			if it.Record.Completion = g.completion(i); spilled > 0 {
				g.spilled = append(g.spilled, slices.Index(k.order, i))
			}
		}
		it.Now = read.timeOf(&it.Record)
		return r.end()
	}}
	if len(g.positions) == 1 && g.completion != nil && s.dialect == Postgres {
		q.sql, q.args = sqlCompleteOne, scalars(q.args)
	}
	return q
}

// readUnapplied reads the records of the items whose guard failed. An error fails only those items,
// because the others are committed.
func (s *Store) readUnapplied(ctx context.Context, k *keyArrays, results *batchResults, positions []int) {
	var missed []int
	for _, p := range positions {
		if !results.items[k.order[p]].Applied {
			missed = append(missed, p)
		}
	}
	if len(missed) == 0 {
		return
	}
	err := s.exec(ctx, s.traffic, readsClaimBatch, func(t *txn) []query { return []query{s.getQuery(k.subset(missed), t.bounds, results)} })
	if err == nil {
		return
	}
	err = storage.KeySeen(fmt.Errorf("%w: read a record: %v", storage.ErrUnknown, err)) //nolint:errorlint // wrapping could match ErrUnavailable, which means that nothing was applied
	for _, p := range missed {
		results.set(k.order[p], storage.Found{Err: err})
	}
}

// nonEmptyGroups drops empty groups, and adds a read-only group for items that belong to none.
func (k *keyArrays) nonEmptyGroups(groups []updateGroup) []updateGroup {
	var out []updateGroup
	in := make([]bool, len(k.position))
	for _, g := range groups {
		if len(g.positions) > 0 {
			out = append(out, g)
		}
		for _, p := range g.positions {
			in[p] = true
		}
	}
	var rest updateGroup
	for p := range in {
		if !in[p] {
			rest.positions = append(rest.positions, p)
		}
	}
	if len(rest.positions) > 0 {
		out = append(out, rest)
	}
	return out
}

func (g *updateGroup) queries(k, groupKeys *keyArrays, b storetime.Bounds, results *batchResults) []query {
	if g.sql == (sqlText{}) {
		return nil
	}
	queries := []query{{
		sql: g.sql, args: append(clockArgs(b, groupKeys.args()...), g.args...),
		row: func(r row) error {
			i, err := k.item(r.int2())
			if err != nil {
				return err
			}
			results.items[i].Applied = true
			return r.end()
		},
	}}
	queries = append(queries, g.completions.putBodies(k, b)...)
	if g.dropsBodies {
		queries = append(queries, query{sql: sqlBodyDelete, args: groupKeys.columns()})
	}
	return queries
}
