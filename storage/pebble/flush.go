package pebble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
)

// The store keeps its own write-ahead log and memtables in front of Pebble (the engine). Writes go
// to the active memtable. A full memtable is frozen: it becomes read-only and waits in a queue
// until a background goroutine flushes it to the engine as one table file.

const (
	// frozenMax bounds the flush queue. Writers block if the active memtable is also full.
	frozenMax = 3
	// compactSublevels is how many flushed tables one compaction merges. A higher value means fewer
	// rewrites but slower reads, which check each unmerged table's Bloom filter.
	compactSublevels = 8
	// sublevelsMax is the number of L0 sublevels (layers of flushed but unmerged tables) at which
	// flushes wait for compactions. Each sublevel slows down every read.
	sublevelsMax = 24
	// compactionWait bounds how long a flush waits for compactions. The engine retries a failed
	// compaction only after the next flush, so without a bound each could wait for the other
	// forever.
	compactionWait = 2 * time.Second
	flushRetry     = time.Second
	// An idle store flushes its memtable, so that it restarts quickly and its disk usage reflects
	// its records. Background jobs always write a little, so idle means writing at most
	// MemTableBytes/idleGrowthDivisor per idleInterval. A memtable smaller than
	// MemTableBytes/idleSizeDivisor is not worth flushing.
	idleInterval      = 2 * time.Second
	idleSizeDivisor   = 64
	idleGrowthDivisor = 4096
)

// flushName is the temporary table file that a flush writes and the engine ingests.
const flushName = "flush.sst"

// freeze queues the active memtable for flushing and starts a new one. It does nothing if the
// memtable is empty or the queue is full. Store.mu is held.
func (s *Store) freeze() {
	tables := &s.mu.memtables
	if tables.active.meta.seq == 0 || len(tables.frozen) >= frozenMax {
		return
	}
	s.wal.wantsFlush.Store(false)
	tables.active.records = s.filter.countToSave()
	tables.frozen = append(tables.frozen, tables.active)
	s.pacer.onFreeze(len(tables.frozen), s.cfg.Clock())
	tables.active = newMemtable(s.seed)
	notify(s.flusher.wake)
}

// flusher controls the goroutine that writes frozen memtables to the engine.
type flusher struct {
	wake      chan struct{}
	compacted chan struct{} // a compaction ended
	quit      chan struct{}
	done      chan struct{}
}

func (f *flusher) init() {
	f.wake, f.compacted = make(chan struct{}, 1), make(chan struct{}, 1)
	f.quit, f.done = make(chan struct{}), make(chan struct{})
}

// stop waits for the flusher to exit. Unflushed writes remain in the log.
func (f *flusher) stop() {
	close(f.quit)
	<-f.done
}

func (f *flusher) stopping() bool { return isClosed(f.quit) }

// sleep waits for d. It returns false if the flusher is stopped first.
func (f *flusher) sleep(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-f.quit:
		return false
	}
}

func (s *Store) runFlusher() {
	defer close(s.flusher.done)
	idleTicker := time.NewTicker(idleInterval)
	defer idleTicker.Stop()
	var previous memtableSize
	notify(s.flusher.wake) // the index of unfinished claims may need a rebuild
	for {
		select {
		case <-s.flusher.quit:
			return
		case <-idleTicker.C:
			previous = s.freezeIdle(previous)
		case <-s.flusher.wake:
		}
		for m := s.oldestFrozen(); m != nil && !s.flusher.stopping(); m = s.oldestFrozen() {
			if !s.flushFrozen(m) {
				return
			}
		}
		s.continueBackfill()
	}
}

// continueBackfill runs one step of rebuilding the index of unfinished claims, if a rebuild is
// pending. After a failure, the flusher's next wake-up retries the step.
func (s *Store) continueBackfill() {
	if s.unfinished.ready.Load() || s.cfg.hooks.noBackfill || s.corruption.Load() != nil || !s.waitForCompactions() {
		return
	}
	if err := s.backfill(); err != nil {
		s.cfg.Logger.Warn("cannot build the index of unfinished claims; will retry", "cause", err)
		return
	}
	notify(s.flusher.wake)
}

type memtableSize struct {
	table *memtable
	bytes int64
}

// freezeIdle freezes the active memtable if it is large enough and has barely grown since the
// previous check. It returns the size for the next check.
func (s *Store) freezeIdle(previous memtableSize) memtableSize {
	s.mu.Lock()
	defer s.mu.Unlock()
	active, full := s.mu.memtables.active, int64(s.cfg.MemTableBytes)
	if active == previous.table && (active.bytes-previous.bytes)*idleGrowthDivisor <= full && active.bytes*idleSizeDivisor >= full {
		s.freeze()
	}
	return memtableSize{active, active.bytes}
}

func (s *Store) oldestFrozen() *memtable {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.memtables.frozen) == 0 {
		return nil
	}
	return s.mu.memtables.frozen[0]
}

// flushFrozen flushes m, retrying until it succeeds. It returns false if the flusher is stopped.
// The flush may finish before m's commits reach the log. That is safe: the table makes them
// durable, and recovery replays only later commits.
func (s *Store) flushFrozen(m *memtable) bool {
	if !s.waitForCompactions() {
		return false
	}
	segment := s.wal.replayStart(m.meta.seq)
	for {
		err := s.flush(m, segment)
		if err == nil {
			break
		}
		s.cfg.Logger.Error("memtable flush failed; will retry", "cause", err)
		s.mu.Lock()
		s.mu.flushFailed = err
		s.flushDone.Broadcast()
		s.mu.Unlock()
		if !s.flusher.sleep(flushRetry) {
			return false
		}
	}
	s.mu.Lock()
	s.mu.memtables.frozen = slices.Delete(s.mu.memtables.frozen, 0, 1)
	s.mu.flushes++
	s.pacer.backlogged.Store(len(s.mu.memtables.frozen) > 1)
	s.mu.flushFailed = nil
	s.flushDone.Broadcast()
	s.mu.Unlock()
	close(m.flushed)
	if err := s.wal.releaseBefore(segment); err != nil {
		s.cfg.Logger.Error("cannot delete an obsolete log segment; it will be deleted when the store is next opened", "cause", err)
	}
	return true
}

// waitForCompactions delays a flush while L0 has too many sublevels. It returns false if the
// flusher is stopped.
func (s *Store) waitForCompactions() bool {
	timeout := time.NewTimer(compactionWait)
	defer timeout.Stop()
	for {
		sublevels := s.db.Metrics().Levels[0].Sublevels
		s.pacer.sublevels.Store(sublevels)
		if sublevels < sublevelsMax {
			return true
		}
		select {
		case <-s.flusher.compacted:
		case <-timeout.C:
			return true
		case <-s.flusher.quit:
			return false
		}
	}
}

// flushDue prepares for a sweep. Sweeps find records through the expiry index, which a record
// enters only when it is flushed. flushDue therefore flushes until the index has every record that
// expires in the given time bucket or earlier.
func (s *Store) flushDue(ctx context.Context, due int64) error {
	for {
		s.mu.Lock()
		tables := &s.mu.memtables
		if tables.dueMin() > due {
			s.mu.Unlock()
			return nil
		}
		s.freeze()
		oldest := tables.frozen[0]
		s.mu.Unlock()
		select {
		case <-oldest.flushed:
		case <-s.closing:
			return storage.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("flush pending writes: %w: %w", storage.ErrUnavailable, context.Cause(ctx))
		}
	}
}

// flush writes m to the engine as one table. The table also records m's last commit and the log
// segment at which recovery must start after a restart.
func (s *Store) flush(m *memtable, segment uint64) error {
	if err := s.ingest(func(w *sstable.Writer) error { return s.writeTable(w, m, segment) }); err != nil {
		return err
	}
	s.unfinished.seq, s.unfinished.stale = m.meta.seq, false
	return nil
}

// ingest writes one table and adds it to the engine atomically. The engine's contents do not change
// while the callback runs.
func (s *Store) ingest(write func(*sstable.Writer) error) error {
	s.ingestLock <- struct{}{}
	defer func() { <-s.ingestLock }()
	path := s.cfg.FS.PathJoin(s.cfg.Dir, flushName)
	f, err := s.pacer.Create(path, backgroundWrites)
	if err != nil {
		return fmt.Errorf("flush: %w", err)
	}
	// Sync incrementally, because one large sync at the end would stall the log's syncs.
	f = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: s.opts.BytesPerSync})
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), s.opts.MakeWriterOptions(0, s.db.TableFormat()))
	if err := errors.Join(write(w), w.Close()); err != nil {
		return fmt.Errorf("flush: %w", err)
	}
	if err := s.db.Ingest(context.Background(), []string{path}); err != nil {
		return s.wrapError("flush", err)
	}
	return nil
}
