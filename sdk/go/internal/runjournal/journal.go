package runjournal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
)

// Journal holds unprotected runs until they are reconciled. It is safe for concurrent use.
//
// Each run is an item in memory. On disk, it has a begin record, an end record if its handler
// finished, and finally a forget record that deletes it. Compaction copies the remaining runs to
// the end of the log, so that old files can be deleted.
type Journal struct {
	cfg Config
	log *filelog.Log // nil for an in-memory journal

	// compacting is locked by compaction and read-locked by other appends. Otherwise a stale copy
	// of a run could be written after its end or forget record.
	compacting sync.RWMutex
	// mu is never held during disk I/O.
	mu struct {
		sync.Mutex
		items
		bytes   int64 // total size of the items, including space reserved for end records
		refused uint64
		closed  bool
		last    filelog.Cursor // the last position known to be written
		// unwritten lists removed runs whose forget record goes out with the next write.
		unwritten []uint64
	}
}

// unwrittenMax is the length of the unwritten list at which Begin refuses new runs.
const unwrittenMax = 1 << 16

// Open opens the journal. Runs that an earlier process began but never ended have an unknown
// outcome. Open can return ErrLocked, ErrDamaged, or a configuration or file system error.
func Open(cfg Config) (*Journal, error) {
	cfg.BytesMax = cmp.Or(cfg.BytesMax, BytesDefault)
	if cfg.Clock == nil {
		return nil, errors.New("journal of unprotected runs: a clock is required")
	}
	if cfg.BytesMax < BytesMin {
		return nil, fmt.Errorf("journal of unprotected runs: size limit must be at least %d bytes, got %d", BytesMin, cfg.BytesMax)
	}
	j := &Journal{cfg: cfg}
	if cfg.Path == "" {
		return j, nil
	}
	if err := j.open(); err != nil {
		return nil, fmt.Errorf("journal of unprotected runs: %w", err)
	}
	return j, nil
}

// open rebuilds the items from the log and deletes the files that are no longer needed.
func (j *Journal) open() (err error) {
	j.log, err = filelog.New(filelog.Config{
		Dir: j.cfg.Path, BytesMax: diskBytesMax(j.cfg.BytesMax), SegmentBytes: segmentBytes(j.cfg.BytesMax),
		QueueBytesMax: diskBytesMax(j.cfg.BytesMax), BatchRecordsMax: batchRecordsMax, BatchBytesMax: batchBytesMax,
		Oldest: checkBatch, Name: "the client's journal of unprotected runs", Meanwhile: "FAIL_OPEN consumers fail closed",
		Logger: j.cfg.Logger, FS: j.cfg.fs,
	})
	if err != nil {
		return err
	}
	for found, err := range j.log.All(0) {
		if err == nil {
			err = j.mu.replay(found.Body, found.Count, found.First)
		}
		if err != nil {
			return errors.Join(err, j.log.Close())
		}
		j.mu.last = found.Last()
	}
	for _, it := range j.mu.list {
		if it.state != removed {
			j.mu.bytes += it.size
		}
	}
	_ = j.trim() // trimming is retried later, and a broken log fails the next write
	return nil
}

// checkBatch is the filelog.Config.Oldest callback. While the log opens, it calls this to validate
// each batch and to get the time of the batch's oldest record for its statistics. checkBatch
// reports no time (filelog.Never), because the batch's runs may already be reconciled.
// Journal.Stats finds the oldest run from the items instead.
func checkBatch(body []byte, count int) (int64, error) {
	var s items
	return filelog.Never, s.replay(body, count, 1)
}

// diskBytesMax bounds the log files. Compaction starts at twice bytesMax, and concurrent writes can
// add another bytesMax. The rest covers headers and one compaction batch.
func diskBytesMax(bytesMax int64) int64 { return 3*bytesMax + 4*batchBytesMax }

func compactThreshold(bytesMax int64) int64 { return 2 * bytesMax }

func segmentBytes(bytesMax int64) int64 { return max(filelog.SegmentBytesMin, bytesMax/16) }

// Begin journals a run, durably if the journal has a path. The caller may then process the event
// and must end the Handle. After ErrFull, ErrBroken, ErrInvalid or a context error, it must not
// process the event.
func (j *Journal) Begin(ctx context.Context, r Run) (*Handle, error) {
	if r.At.IsZero() {
		r.At = j.cfg.Clock()
	}
	it := &item{entry: Entry{Run: r.clone()}}
	err := r.validate()
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		err = j.begin(ctx, it)
	}
	if err != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		if errors.Is(err, ErrFull) || errors.Is(err, ErrBroken) {
			j.mu.refused++
		}
		return nil, fmt.Errorf("journal of unprotected runs: start a run: %w", err)
	}
	return &Handle{journal: j, item: it}, nil
}

func (j *Journal) begin(ctx context.Context, it *item) error {
	if j.unwritten() >= unwrittenMax {
		_ = j.flushForgets(ctx) // if this fails, reserve refuses the run
	}
	rec, err := j.reserve(it)
	if err != nil {
		return err
	}
	err = j.write(ctx, rec, func(at filelog.Cursor) { it.at, it.state = at, open })
	if err == nil {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	// Unless the disk was full, the begin record may reach the log despite the error. Queue a
	// forget record, or the next Open would find a run whose handler never started.
	j.drop(it, !errors.Is(err, ErrFull))
	return err
}

// reserve adds a run, reserves space for its end record and returns its begin record.
func (j *Journal) reserve(it *item) ([]byte, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.usable(); err != nil {
		return nil, err
	}
	rec := appendBegun(nil, j.mu.lastID+1, &it.entry.Run)
	it.size = filelog.Size(len(rec)) + endReserveBytes
	if j.mu.bytes+it.size > j.cfg.BytesMax {
		return nil, fmt.Errorf("%w: %d bytes of unprotected runs are in flight or not yet reconciled", ErrFull, j.mu.bytes)
	}
	if len(j.mu.unwritten) >= unwrittenMax {
		return nil, fmt.Errorf("%w: too many writes are waiting for the disk", ErrFull)
	}
	j.mu.add(it)
	j.mu.bytes += it.size
	it.at = j.mu.last + 1
	return rec, nil
}

// drop removes an item and, if logForget is set, queues its forget record. The caller holds mu.
func (j *Journal) drop(it *item, logForget bool) {
	if logForget && j.log != nil {
		j.mu.unwritten = append(j.mu.unwritten, it.id)
	}
	j.mu.bytes -= it.size
	j.mu.remove(it)
}

// usable returns ErrBroken if the journal is closed or its disk failed. The caller holds mu.
func (j *Journal) usable() error {
	if j.mu.closed {
		return fmt.Errorf("%w: the journal is closed", ErrBroken)
	}
	if j.log != nil && j.log.Stats().Broken {
		return ErrBroken
	}
	return nil
}

// Stats returns current statistics without waiting for the disk.
func (j *Journal) Stats() Stats {
	j.mu.Lock()
	defer j.mu.Unlock()
	s := Stats{Bytes: j.mu.bytes, BytesMax: j.cfg.BytesMax, Refused: j.mu.refused, Broken: j.usable() != nil}
	for _, it := range j.mu.list {
		switch it.state {
		case open, ending:
			s.Open++
		case waiting:
			if s.Waiting++; s.Oldest.IsZero() || it.entry.At.Before(s.Oldest) {
				s.Oldest = it.entry.At
			}
		default: // beginning or removed
		}
	}
	return s
}

// Close unlocks the directory. The next Open treats runs that are still open as having an unknown
// outcome. Close is idempotent.
func (j *Journal) Close() error {
	j.mu.Lock()
	closed := j.mu.closed
	j.mu.closed = true
	j.mu.Unlock()
	if closed || j.log == nil {
		return nil
	}
	ctx, cancel := diskContext()
	defer cancel()
	_ = j.flushForgets(ctx) // on failure, reconciled runs are resent, which is harmless
	if err := j.log.Close(); err != nil {
		return fmt.Errorf("journal of unprotected runs: close: %w", err)
	}
	return nil
}

// diskContext bounds a write that has no caller context.
func diskContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), endTimeout)
}
