package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// A database does not report its free space. The store learns of a full disk from a failed write,
// which aborts the whole batch. It then serves the items that need no new space separately.

const (
	// fullPause is how long the store sends no inserts after one found the disk full. Each failed
	// insert leaves dead rows and a log entry, which take the space that completions need.
	fullPause = time.Second
	// fullReportedFor is how long Ready reports a full disk if no later insert settles the question.
	fullReportedFor = time.Minute
	// spaceProbeRows is more than fit in one page, and too few to start an autovacuum.
	spaceProbeRows = 48
)

// diskStatus remembers the latest insert that found the disk full. The zero value knows of none.
type diskStatus struct{ fullAt atomic.Pointer[time.Time] }

func (s *Store) wasFullWithin(d time.Duration) bool {
	at := s.traffic.disk.fullAt.Load()
	return at != nil && s.localTime().Sub(*at).Abs() < d
}

// insertOrRefuse is insertOrGet, except that a full disk fails only the keys that have no record.
func (s *Store) insertOrRefuse(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	if s.wasFullWithin(fullPause) {
		return s.getOrRefuse(ctx, reqs, storage.ErrFull)
	}
	disk := &s.traffic.disk
	before := disk.fullAt.Load()
	found, err := s.insertOrGet(ctx, reqs)
	if errors.Is(err, storage.ErrFull) {
		disk.fullAt.Store(new(s.localTime()))
		if found, readErr := s.getOrRefuse(ctx, reqs, err); readErr == nil {
			return found, nil
		}
	}
	if before != nil && anyInserted(found, reqs) {
		disk.fullAt.CompareAndSwap(before, nil)
	}
	return found, err
}

func anyInserted(found []storage.Found, reqs []claim.Request) bool {
	for i := range found {
		if rec := &found[i].Record; rec.State != claim.Absent && rec.AttemptID == reqs[i].Attempt {
			return true
		}
	}
	return false
}

// getOrRefuse reads the requests' records, and fails those that would need an insert with refusal.
func (s *Store) getOrRefuse(ctx context.Context, reqs []claim.Request, refusal error) ([]storage.Found, error) {
	keys := make([]claim.Key, len(reqs))
	for i := range reqs {
		keys[i] = reqs[i].Key
	}
	found, err := s.get(ctx, keys)
	suspect := s.time.Suspect()
	for i := range found {
		if f := &found[i]; f.Err == nil && f.Record.State == claim.Absent && (suspect || !tooOld(f, &reqs[i])) {
			*f = storage.Found{Err: refusal}
		}
	}
	return found, err
}

// transitionOrOmitResults is transition, except that it stores completions without their results if
// the disk is full. They may then fit in existing pages, and what has finished does not run again.
// A step's result is never omitted, because the rest of its event needs it.
func (s *Store) transitionOrOmitResults(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	found, err := s.transition(ctx, ts)
	if errors.Is(err, storage.ErrFull) {
		found = make([]storage.Found, len(ts))
		for i := range found {
			found[i].Err = err
		}
	} else if err != nil {
		return nil, err
	}
	var again []claim.Transition
	var indexes []int
	for i := range found {
		t := ts[i]
		switch {
		case !errors.Is(found[i].Err, storage.ErrFull) || t.Kind != claim.Complete:
			continue
		case len(t.Completion.Body) > 0:
			t.Completion = t.Completion.Without(claim.StoreFull)
		}
		again, indexes = append(again, t), append(indexes, i)
	}
	if len(again) == 0 {
		return found, nil
	}
	retried, _ := s.transition(ctx, again) // after a failure, the first error still names the cause
	for n := range retried {
		if retried[n].Err == nil {
			found[indexes[n]] = retried[n]
		}
	}
	return found, nil
}

// CheckSpace returns storage.ErrFull if PostgreSQL has no space for new claims. It inserts some in
// a transaction that it never commits.
func CheckSpace(ctx context.Context, c Config) error {
	c, err := c.withDefaults()
	if err != nil {
		return fmt.Errorf("sqlstore: %w", err)
	}
	reqs := make([]claim.Request, spaceProbeRows)
	for i := range reqs {
		reqs[i] = claim.Request{Key: claim.Key{Consumer: "warifu-doctor", EventID: uuid.New().String()}, InsertBefore: claim.Never}
	}
	k := sortKeys(len(reqs), func(i int) *claim.Key { return &reqs[i].Key })
	return withDiagnosticConn(ctx, c, func(ctx context.Context, conn *pgx.Conn) (err error) {
		if !behindPooler(conn) { // which has begun one
			if _, err := conn.Exec(ctx, "BEGIN"); err != nil {
				return fmt.Errorf("sqlstore: begin a transaction: %w", err)
			}
		}
		registerArrayCodecs(conn.TypeMap())
		if _, err := conn.Exec(ctx, sqlInsertFresh.postgres, clockArgs(storetime.Bounds{}, uniformArgs(k, reqs, 0)...)...); err != nil {
			return fmt.Errorf("sqlstore: insert trial claims: %w", engineError{err})
		}
		return nil
	})
}
