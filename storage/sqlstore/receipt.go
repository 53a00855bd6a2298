package sqlstore

import (
	"context"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage/claim"
)

// Receipt lists what a PostgreSQL primary has acknowledged to a store. A server keeps it outside the
// database, so that it can still prove a loss after its own restart.
type Receipt struct {
	Origin    origin     `json:"origin"`
	Started   claim.Time `json:"started_us"`
	Timeline  int64      `json:"timeline"`
	LSN       int64      `json:"lsn"`
	At        claim.Time `json:"at_us"`
	XIDs      []int64    `json:"xids"`
	Note      string     `json:"note"`
	Heartbeat int64      `json:"heartbeat"`
}

// Receipt returns the current receipt, without a query. It returns nil if the previous one is still
// the best evidence: nothing has been written since the start or a loss, or a loss is not acknowledged.
func (s *Store) Receipt() *Receipt {
	m := &s.wal.mu
	m.Lock()
	defer m.Unlock()
	if m.writes == 0 || len(m.losses) > 0 {
		return nil
	}
	return &Receipt{
		Origin: m.instance.origin, Started: m.instance.started, Timeline: m.timeline, LSN: m.lsn, At: m.at,
		XIDs: slices.Clone(m.xids[:min(m.writes, len(m.xids))]), Note: s.wal.heartbeatNote, Heartbeat: m.heartbeat,
	}
}

// CheckReceipt adds a loss to HistoryLosses if the database lacks commits that an earlier process
// was told of. It ignores a receipt from other tables. Call it after DetectRestore.
func (s *Store) CheckReceipt(ctx context.Context, r *Receipt) (lost bool, err error) {
	current, _ := s.wal.current()
	if r.Origin == (origin{}) || !current.continuesWAL(&instance{origin: r.Origin}) || current.started == r.Started {
		return false, nil
	}
	if err := s.enter(ctx); err != nil {
		return false, err
	}
	defer s.leave()
	var wal walState
	var now claim.Time
	err = s.exec(ctx, s.sweeps, readsUnconfirmed, func(t *txn) []query {
		current = t.instance
		return []query{wal.query(r.XIDs), heartbeatQuery(r.Note, &wal.heartbeat), noteQuery(originNote, new([]byte), &now)}
	})
	if err != nil {
		return false, fmt.Errorf("sqlstore: check for commits that were lost while this server was stopped: %w", err)
	}
	// A mere suspicion does not count. The heartbeat's note may have expired while the server was stopped.
	loss, _ := wal.lostSince(walPosition{timeline: r.Timeline, lsn: r.LSN, writes: len(r.XIDs), heartbeat: r.Heartbeat})
	if !loss.Confirmed {
		return false, nil
	}
	loss.ID, loss.LastWrite, loss.Until = restartID(r.Started, current.started), r.At, max(now, r.At)
	s.wal.mu.Lock()
	defer s.wal.mu.Unlock()
	s.addLoss(ctx, loss)
	return true, nil
}
