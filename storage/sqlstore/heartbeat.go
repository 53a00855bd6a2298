package sqlstore

import (
	"context"
	"strconv"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// A promoted standby forgets where its recovery ended when it restarts, and it may have reused the
// IDs of lost transactions. Each store therefore counts upwards in a note of its own. WAL is
// replicated in order, so a primary that has the latest count has all earlier commits too.

const (
	heartbeatNotes = "store/heartbeat/"
	// heartbeatTTL bounds both the notes that stopped servers leave, and how long a frozen server
	// can still use its note.
	heartbeatTTL = 7 * 24 * time.Hour
)

// Heartbeat writes the note that lets this store tell a lossless failover from a lossy one. A server
// calls it about once a second. It does nothing on a database whose WAL positions are unavailable.
func (s *Store) Heartbeat(ctx context.Context) error {
	if in, _ := s.wal.current(); s.dialect != Postgres || in.unavailable.wal != "" || in.unavailable.instance != "" {
		return nil
	}
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	count := s.wal.heartbeats.Add(1)
	var on *instance
	err := s.exec(ctx, s.sweeps, writes, func(t *txn) []query {
		on = t.instance
		return []query{{sql: sqlRegistryNotePut, args: clockArgs(t.bounds, s.wal.heartbeatNote, strconv.AppendInt(nil, count, 10), heartbeatTTL)}}
	})
	m := &s.wal.mu
	m.Lock()
	defer m.Unlock()
	if err == nil && on == m.instance {
		m.heartbeat = max(m.heartbeat, count)
	}
	return err
}

// heartbeatQuery reads the stored count. It leaves 0 if the note is missing.
func heartbeatQuery(note string, count *int64) query {
	var doc []byte
	q := noteQuery(note, &doc, new(claim.Time))
	read := q.row
	q.row = func(r row) error {
		err := read(r)
		*count, _ = strconv.ParseInt(string(doc), 10, 64) // an unreadable note proves nothing, like a missing one
		return err
	}
	return q
}
