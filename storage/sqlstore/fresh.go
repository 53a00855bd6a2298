package sqlstore

import (
	"context"
	"sync"

	"github.com/warifu/warifu/storage/claim"
)

const (
	// optimisticBatchMin is the smallest batch that is inserted optimistically. For fewer claims, a
	// wasted round trip costs more than the cheaper statement saves. A single claim is the
	// exception, because its statement is much cheaper.
	freshMin = 8
	// backoffBatchesMin and backoffBatchesMax bound how many batches skip the optimistic insert
	// after a conflict. A conflict wastes a round trip, leaves dead rows and logs a database error.
	distrustMin = 64
	distrustMax = 1 << 16
)

// optimisticBackoff allows optimistic inserts while duplicates are rare. The zero value allows
// them.
type trust struct {
	mu struct {
		sync.Mutex
		last    int // length of the latest backoff, in batches; 0 after a reset
		careful int // batches left in the current backoff
		good    int // successful optimistic inserts since the latest conflict
	}
}

// allow reports whether the next batch should be inserted optimistically.
func (t *trust) fresh() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.careful == 0 {
		return true
	}
	t.mu.careful--
	return false
}

// record takes the result of an optimistic insert. Each conflict doubles the backoff. The backoff
// resets after as many successful batches as it was long.
func (t *trust) learn(fresh bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !fresh {
		t.mu.last = min(max(2*t.mu.last, distrustMin), distrustMax)
		t.mu.careful, t.mu.good = t.mu.last, 0
		return
	}
	if t.mu.good++; t.mu.good >= t.mu.last {
		t.mu.last, t.mu.good = 0, 0
	}
}

// insertOptimistic inserts a uniform batch on the assumption that every key is new and no event is
// too old. If that is wrong, it leaves all items absent in f and the caller retries with insert.
// The retry recognizes rows that were inserted here by their attempt IDs.
func (s *Store) insertFresh(ctx context.Context, k *keys, f *found, reqs []claim.Request) error {
	sql, args := sqlInsertFresh, alikeArgs(k, reqs)
	if len(reqs) == 1 {
		sql, args = sqlInsertOne, scalars(args)
	}
	var (
		inserted int64
		fence    claim.Fence
		g        *reading
	)
	err := s.exec(ctx, s.traffic, writesKeys, func(t *txn) []query {
		g = s.reading(k, t.bounds, f)
		inserted = 0 // insert_one may return no row
		return []query{{
			sql: sql, args: held(t.bounds, args...),
			row: func(r row) error {
				inserted, fence = r.int8(), claim.Fence(r.int8())
				g.asOf(r.time())
				return r.end()
			},
			tolerate: func(err error) bool {
				inserted = 0
				return sqlState(err) == uniqueViolation
			},
		}}
	})
	if err != nil {
		return err
	}
	fresh := inserted == int64(len(reqs))
	if s.trust.learn(fresh); fresh {
		for i := range reqs {
			f.set(i, g.granted(&reqs[i], fence))
		}
	}
	return nil
}
