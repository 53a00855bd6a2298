package sqlstore

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/warifu/warifu/internal/lockwait"
	"github.com/warifu/warifu/internal/txgroup"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A batch runs many tenants' reads or writes (its items, one per record key) in one transaction. If
// another transaction holds a lock on one of its rows for too long, the whole batch times out. This
// file retries such a batch without the locked keys, so that only their items fail.

const (
	// lockRoundsMax limits the retries for one batch. Bisecting the largest batch to find one
	// locked key takes 19 retries.
	lockRoundsMax = 32
	// briefLockTimeout applies to a lockwait.Brief call. It outlasts most commits.
	briefLockTimeout = 10 * time.Millisecond
	// searchLockTimeout applies to the retries that look for the locked keys, since their batch has
	// already waited. It also applies during a table lock, when full waits could fill a pooler's pool.
	searchLockTimeout = 2 * time.Millisecond
)

// errLocked marks a call that a lock timeout rolled back.
var errLocked = lockwait.ErrLocked

// sqlLockTimeout lasts until the end of the transaction. CockroachDB has no such setting for an
// implicit transaction.
var sqlLockTimeout = sqlText{postgres: "SELECT set_config('lock_timeout', $1::TEXT, true)"}

type searchingKey struct{}

// limitLockWait starts a transaction with a shorter lock timeout, if ctx or a table lock calls for one.
func (s *Store) limitLockWait(ctx context.Context, queries []query) []query {
	timeout := s.cfg.LockTimeout
	switch {
	case ctx.Value(searchingKey{}) != nil, s.tableLocked.Load():
		timeout = searchLockTimeout
	case lockwait.IsBrief(ctx):
		timeout = briefLockTimeout
	}
	if s.dialect != Postgres || timeout >= s.cfg.LockTimeout {
		return queries
	}
	return slices.Insert(queries, 0, query{sql: sqlLockTimeout, args: []any{millis(timeout)}})
}

// batch is one store call on distinct keys.
type batch[T any] struct {
	s     *Store
	pool  *pool
	items []T
	key   func(*T) *claim.Key
	call  func(context.Context, []T) ([]storage.Found, error)
	out   []storage.Found
}

// runBatch validates a batch of claim traffic and runs it.
func runBatch[T any](ctx context.Context, s *Store, items []T, key func(*T) *claim.Key, call func(context.Context, []T) ([]storage.Found, error)) ([]storage.Found, error) {
	if err := s.enter(ctx); err != nil {
		return nil, err
	}
	defer s.leave()
	if err := storage.CheckBatch(len(items), func(i int) claim.Key { return *key(&items[i]) }); err != nil || len(items) == 0 {
		return nil, err
	}
	found, err := (&batch[T]{s: s, pool: s.traffic, items: items, key: key, call: call}).run(ctx)
	if s.dialect == Postgres {
		rememberBatch(&s.recent, items, key, found)
	}
	return found, err
}

func (b *batch[T]) run(ctx context.Context) ([]storage.Found, error) {
	known := b.s.locked.among(len(b.items), func(i int) *claim.Key { return b.key(&b.items[i]) })
	err := errLocked
	if len(known) == 0 {
		b.out, err = b.call(ctx, b.items)
	}
	if err != nil {
		if !errors.Is(err, errLocked) {
			return nil, err
		}
		b.out = slices.Repeat([]storage.Found{{Err: err}}, len(b.items))
	}
	var blocked []int
	for i := range b.out {
		if _, isKnown := slices.BinarySearch(known, i); !isKnown && errors.Is(b.out[i].Err, errLocked) {
			blocked = append(blocked, i)
		}
	}
	if len(known) > 0 {
		blocked = append(b.retry(ctx, blocked), known...) // the first try of the other keys
	}
	if len(blocked) > 0 {
		b.isolate(ctx, blocked)
	}
	return b.out, nil
}

// isolate retries the blocked items without the locked keys. If a lockSearch cannot identify those
// keys, it bisects the items, first by tenant and then within a tenant. A lockwait.Brief call stops
// at the tenant, so that the other tenants need not wait for the rest.
func (b *batch[T]) isolate(ctx context.Context, blocked []int) {
	txgroup.FromContext(ctx).Leave() // these retries may wait for the lock again
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, searchingKey{}, true), b.pool.callTimeout)
	defer cancel()
	tenant := func(i int) claim.TenantID { return b.key(&b.items[i]).Tenant }
	slices.SortStableFunc(blocked, func(i, j int) int { return cmp.Compare(tenant(i), tenant(j)) })
	queue := [][]int{b.withoutLocked(ctx, blocked)}
	for round := 0; round < min(len(queue), lockRoundsMax) && ctx.Err() == nil; round++ {
		left := b.retry(ctx, queue[round])
		if len(left) == 0 {
			continue
		}
		if len(queue[round]) == 1 {
			b.remember(ctx, left[0])
			continue
		}
		cut := len(left) / 2
		if first := tenant(left[0]); first != tenant(left[len(left)-1]) {
			from := max(tenant(left[cut]), first+1)
			cut = slices.IndexFunc(left, func(i int) bool { return tenant(i) >= from })
		} else if lockwait.IsBrief(ctx) {
			continue
		}
		queue = append(queue, left[:cut], left[cut:])
	}
}

// remember notes that an item's key is locked, unless it has yet to wait for the full lock timeout.
func (b *batch[T]) remember(ctx context.Context, i int) {
	if !lockwait.IsBrief(ctx) {
		b.s.locked.set(*b.key(&b.items[i]), true)
	}
}

// withoutLocked returns the items whose rows are not known to be locked.
func (b *batch[T]) withoutLocked(ctx context.Context, indexes []int) (free []int) {
	key := func(n int) *claim.Key { return b.key(&b.items[indexes[n]]) }
	search := lockSearch{keys: sortKeys(len(indexes), key), locked: make([]bool, len(indexes))}
	err := b.s.searchLocks(ctx, b.pool, &search)
	if errors.Is(err, storage.ErrBusy) {
		return nil
	}
	if err != nil {
		return indexes // the retries find the locked keys, or report the outage
	}
	for n, i := range indexes {
		if search.locked[n] {
			b.remember(ctx, i)
		} else {
			free = append(free, i)
		}
	}
	return free
}

// retry runs some items again and returns those that a lock still blocks.
func (b *batch[T]) retry(ctx context.Context, indexes []int) (blocked []int) {
	if len(indexes) == 0 {
		return nil
	}
	items := make([]T, len(indexes))
	for n, i := range indexes {
		items[n] = b.items[i]
	}
	found, err := b.call(ctx, items)
	for n, i := range indexes {
		result := storage.Found{Err: err}
		if err == nil {
			result = found[n]
		}
		if errors.Is(result.Err, errLocked) {
			blocked = append(blocked, i)
		} else {
			b.s.locked.set(*b.key(&b.items[i]), false)
		}
		if result.Err == nil || !errors.Is(b.out[i].Err, storage.ErrUnknown) { // if the retry fails, keep ErrUnknown: the earlier try may have been applied
			b.out[i] = result
		}
	}
	return blocked
}
