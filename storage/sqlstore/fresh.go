package sqlstore

import (
	"context"
	"sync"

	"github.com/warifu/warifu/storage/claim"
)

const (
	// freshMin is how many claims are worth being taken for fresh together: of
	// fewer a trip is most of the cost, and one that is wasted costs more. A single
	// claim is the exception, because it has a much cheaper statement.
	freshMin = 8
	// distrustMin and distrustMax bound how many batches go the careful way
	// after one in which a key was taken. What such a batch wastes is its trip,
	// its rows, and an error in the database's log.
	distrustMin = 64
	distrustMax = 1 << 16
)

// trust decides which batches are taken for fresh: those of a stream in which
// duplicates have been rare of late. The zero value trusts.
type trust struct {
	mu struct {
		sync.Mutex
		last    int // how many batches the latest distrust was for; 0: none is remembered
		careful int // how many of them are left
		good    int // how many batches were fresh since
	}
}

// fresh reports whether the next batch is to be taken for fresh.
func (t *trust) fresh() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.careful == 0 {
		return true
	}
	t.mu.careful--
	return false
}

// learn takes what a batch turned out to be that was taken for fresh. Each
// disappointment doubles the distrust, until it is outweighed by as many batches
// that were fresh.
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

// insertFresh is insertAlike for keys of which none is stored, and no event is too
// old. Where that turns out to be wrong it finds nothing of any, as if all had
// vanished: either nothing was inserted, or what was is found as these attempts'
// own when they are looked at again.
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
