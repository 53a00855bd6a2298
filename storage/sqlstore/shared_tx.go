package sqlstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/internal/txgroup"
	"github.com/warifu/warifu/storage"
)

// The calls of a txgroup share one round trip and one commit. Only their first try is shared. If it
// fails, each call retries alone, as it would after a failed try of its own.

// phase is the place of a call's statements in a shared transaction. A group may have only one call
// in each phase that writes.
//
// The order prevents deadlocks. An insert can wait for another transaction's insert or update. An
// update waits for no insert, because it cannot see uncommitted rows, and ON CONFLICT DO NOTHING
// locks no existing row. Within a phase, keys are sorted. On CockroachDB an update does wait for an
// insert, so nothing is shared there.
type phase uint8

const (
	unshared phase = iota
	phaseInsert
	phaseComplete
	phaseSteps // locks keys out of order after phaseComplete, and so does not wait there
	phaseRead  // last, so that what it reads is not outdated by a wait for a lock
)

func (p phase) kind() txKind {
	if p == phaseRead {
		return readsClaimBatch
	}
	return writesClaimBatch
}

// unlessLarge returns p, or unshared if there are large bodies to write, which would delay other calls.
func (cs *completionArrays) unlessLarge(p phase) phase {
	if len(cs.bodies) > 0 {
		return unshared
	}
	return p
}

// ownGroupWait bounds how long the parts of one call wait for each other. They arrive at once.
const ownGroupWait = 5 * time.Millisecond

// membersOf splits a call into n members of its txgroup, or else of a new one.
func membersOf(ctx context.Context, n int) []*txgroup.Member {
	members := []*txgroup.Member{txgroup.FromContext(ctx)}
	if members[0] == nil {
		members[0] = txgroup.New(ownGroupWait)
	}
	for len(members) < n {
		members = append(members, members[0].Add())
	}
	return members
}

// errStepsLocked means that a shared transaction was rolled back, so that its saves of steps would not wait.
var errStepsLocked = fmt.Errorf("%w: a record with steps is being written", storage.ErrBusy)

type sharedPart struct {
	phase phase
	build func(*txn) []query
}

// sharedError is a permanent error that another call's statement may have caused. It has no Unwrap
// method, so that each call retries and finds out.
type sharedError struct{ error }

// execShared is exec for a batch of claim traffic, which may be a member of a txgroup.
func (s *Store) execShared(ctx context.Context, p phase, build func(*txn) []query) error {
	member, kind := txgroup.FromContext(ctx), p.kind()
	// Paused writes would fail the reads that share their transaction.
	if _, paused := s.writableInstance(); p == unshared || s.dialect != Postgres || paused {
		member.Leave()
	}
	return s.retryTries(ctx, s.traffic, kind, func(ctx context.Context, ambiguous bool) error {
		joined, err := member.Join(sharedPart{p, build}, func(all []any) error { return s.tryShared(ctx, all) })
		anothersFault := errors.Is(err, storage.ErrOutdated) || errors.Is(err, errBasisLocked) || errors.Is(err, errStepsLocked)
		if joined && !anothersFault {
			return err
		}
		return s.try(ctx, s.traffic, kind, ambiguous, s.pipeline(kind, build))
	})
}

func (s *Store) tryShared(ctx context.Context, all []any) error {
	parts := make([]sharedPart, len(all))
	for i := range all {
		parts[i] = all[i].(sharedPart)
	}
	slices.SortFunc(parts, func(a, b sharedPart) int { return cmp.Compare(a.phase, b.phase) })
	kind := parts[0].phase.kind() // writes sort first
	var impatient bool
	err := s.try(ctx, s.traffic, kind, false, s.pipeline(kind, func(t *txn) (queries []query) {
		for i, part := range parts {
			if i > 0 && part.phase == phaseSteps && parts[i-1].phase == phaseComplete {
				queries = append(queries, query{sql: sqlLockTimeout, args: []any{millis(searchLockTimeout)}, affected: func(int64) { impatient = true }})
			}
			queries = append(queries, part.build(t)...)
		}
		return queries
	}))
	switch {
	case err == nil:
		return nil
	case impatient && sqlState(err) == lockNotAvailable:
		return errStepsLocked
	}
	if c, sent := classify(err); sent && c.final(sent) {
		return sharedError{err}
	}
	return err
}
