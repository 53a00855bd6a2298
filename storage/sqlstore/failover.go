package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/warifu/warifu/storage/claim"
)

// A PostgreSQL failover or restart can lose commits that were already acknowledged, so completed
// events could be granted again. To detect such a loss, the store remembers the WAL position (LSN)
// and transaction IDs of its latest commits, and verifies that each new primary has them. A
// timeline is PostgreSQL's number for a branch of the WAL, and changes at every failover.

// lossesMax bounds the losses that are kept until AcknowledgeLoss. Further ones are only logged.
const lossesMax = 16

var (
	errServerChanged = errors.New("the database restarted, failed over or rewrote the claims table")
	errPaused        = errors.New("claims are paused until the server has checked for lost database history")
)

// HistoryLoss reports that PostgreSQL came back from a failover, restart or restore
// without commits that it had acknowledged to this store.
type HistoryLoss struct {
	// ID is the same on all Warifu servers that saw the same failover or restore.
	ID string
	// Confirmed is false if the new primary shows neither where its timeline began nor this store's
	// heartbeat, or if a dump was restored and none of this store's writes is missing. A loss can then
	// be neither proved nor excluded.
	Confirmed bool
	// From and Until enclose the lost commits. From is 0 if it is unknown.
	From, Until claim.Time
	// LastWrite is when this store last committed before the loss. It is 0 if that is unknown, or if
	// the loss may concern only other servers' commits.
	LastWrite claim.Time
	// The timelines and positions are zero unless the WAL revealed the loss.
	OldTimeline, NewTimeline int64
	// AcknowledgedLSN is the old primary's last acknowledged position, and RecoveredLSN is where
	// recovery ended (0/0 if unknown). Both use PostgreSQL's notation.
	AcknowledgedLSN, RecoveredLSN string
}

// HistoryLosses returns the losses that AcknowledgeLoss has not cleared, oldest
// first. It does not query the database.
func (s *Store) HistoryLosses() []HistoryLoss {
	m := &s.wal.mu
	m.Lock()
	defer m.Unlock()
	return slices.Clone(m.losses)
}

// AcknowledgeLoss clears a loss that the caller has handled. Claims resume when none is left.
func (s *Store) AcknowledgeLoss(loss HistoryLoss) {
	m := &s.wal.mu
	m.Lock()
	defer m.Unlock()
	m.losses = slices.DeleteFunc(m.losses, func(l HistoryLoss) bool { return l == loss })
}

// addLoss logs a loss and keeps it for HistoryLosses. The caller holds s.wal.mu.
func (s *Store) addLoss(ctx context.Context, loss HistoryLoss) {
	if m := &s.wal.mu; len(m.losses) < lossesMax {
		m.losses = append(m.losses, loss)
	}
	s.cfg.Logger.ErrorContext(ctx, "the database may have lost acknowledged commits; follow the failover runbook",
		"confirmed", loss.Confirmed, "from", loss.From.Std(), "until", loss.Until.Std(), "timeline", loss.NewTimeline)
}

// walWrite is an acknowledged transaction. Its commit record lies after lsn.
type walWrite struct {
	xid, lsn int64 // 0 if the transaction wrote nothing
	at       claim.Time
}

// walPosition is the latest write that a primary has acknowledged.
type walPosition struct {
	timeline int64
	lsn      int64
	at       claim.Time
	writes   int
	// heartbeat is the latest count that Store.Heartbeat stored, or 0.
	heartbeat int64
}

// walState is what a primary reports about its WAL.
type walState struct {
	timeline     int64
	lsn          int64
	recoveredLSN int64      // where recovery ended; 0 after a clean start
	recoveredAt  claim.Time // the last commit that recovery replayed
	missing      int64      // number of acknowledged transactions that this primary lacks
	heartbeat    int64      // the count in this store's note; 0 if there is none
}

// lostSince reports whether the new primary may lack commits that its predecessor acknowledged. The
// loss is confirmed if a transaction is missing, the WAL ends too early or the heartbeat went back. It
// is only suspected if the timeline changed, and neither the end of recovery nor a heartbeat is known.
func (s *walState) lostSince(old walPosition) (loss HistoryLoss, lost bool) {
	end := s.recoveredLSN
	if end == 0 {
		end = s.lsn
	}
	confirmed := s.missing > 0 || end <= old.lsn || s.heartbeat != 0 && s.heartbeat < old.heartbeat
	suspected := s.timeline != old.timeline && s.recoveredLSN == 0 && (s.heartbeat == 0 || old.heartbeat == 0)
	if old.writes == 0 || !confirmed && !suspected {
		return HistoryLoss{}, false
	}
	return HistoryLoss{
		Confirmed: confirmed, From: s.recoveredAt,
		OldTimeline: old.timeline, NewTimeline: s.timeline, AcknowledgedLSN: formatLSN(old.lsn), RecoveredLSN: formatLSN(s.recoveredLSN),
	}, true
}

func formatLSN(lsn int64) string { return fmt.Sprintf("%X/%X", lsn>>32, uint32(lsn)) }

// walTracker tracks what the current primary has acknowledged.
type walTracker struct {
	saved atomic.Pointer[instance] // the instance that SaveOrigin stored last

	heartbeatNote string
	heartbeats    atomic.Int64

	mu struct {
		sync.Mutex
		instance *instance // immutable; it has the zero value on CockroachDB
		walPosition
		// xids is a ring buffer of the latest transaction IDs, with one entry per allowed database
		// connection. A new primary can have the WAL up to lsn and still lack these transactions,
		// whose commit records may come after lsn. They are therefore looked up by ID.
		xids   []int64
		losses []HistoryLoss
		change InstanceChange // the zero value if none is pending
	}
}

// current returns the last verified instance, and whether a loss awaits AcknowledgeLoss.
func (wt *walTracker) current() (in *instance, lost bool) {
	wt.mu.Lock()
	defer wt.mu.Unlock()
	return wt.mu.instance, len(wt.mu.losses) > 0
}

// acknowledge records a commit. It returns false if the commit came from an instance that has since
// been replaced. Such a commit may be lost, as verifyHistory did not check the new one for it.
func (wt *walTracker) acknowledge(in *instance, w walWrite) bool {
	m := &wt.mu
	m.Lock()
	defer m.Unlock()
	if in == m.instance && w.lsn != 0 {
		m.xids[m.writes%len(m.xids)] = w.xid
		m.lsn, m.at, m.writes = max(m.lsn, w.lsn), max(m.at, w.at), m.writes+1
	}
	return in == m.instance
}

// sqlWALState reads a walState. It needs no privileges, and returns no row on a standby. The CASE
// is needed because pg_xact_status fails for transaction IDs that are not assigned yet.
var sqlWALState = sqlText{postgres: `SELECT
  left(pg_walfile_name(pg_current_wal_insert_lsn()), 8),
  (pg_current_wal_insert_lsn() - '0/0')::INT8, (pg_last_wal_replay_lsn() - '0/0')::INT8, pg_last_xact_replay_timestamp(),
  (SELECT count(*) FROM unnest($1::INT8[]::TEXT[]::XID8[]) AS x (id)
   WHERE CASE WHEN x.id >= pg_snapshot_xmax(pg_current_snapshot()) THEN true ELSE pg_xact_status(x.id) <> 'committed' END)` + onPrimary}

// query reads the state, and counts the transactions among xids that the primary lacks.
func (s *walState) query(xids []int64) query {
	return query{sql: sqlWALState, args: []any{xids}, row: func(r row) (err error) {
		s.timeline, err = strconv.ParseInt(r.text(), 16, 64)
		s.lsn, s.recoveredLSN, s.recoveredAt, s.missing = r.int8(), r.int8(), r.time(), r.int8()
		return errors.Join(err, r.end())
	}}
}
