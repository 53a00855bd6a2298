package runs

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/warifu/warifu/internal/filelog"
)

// Journal is safe for concurrent use.
type Journal struct {
	cfg Config
	log *filelog.Log // nil in memory

	// compacting is held for writing while runs are written again behind the newest: no
	// end of one and no word to forget it may come between its copy and itself.
	compacting sync.RWMutex
	// mu is never held while the disk works.
	mu struct {
		sync.Mutex
		items
		bytes   int64 // of items, with what they have reserved
		refused uint64
		closed  bool
		last    filelog.Cursor // the last place that is known to be written
		// unwritten are IDs that the log has to forget and was not told yet. They
		// go with what is written next.
		unwritten []uint64
	}
}

// unwrittenMax bounds what the log was not told yet; runs are refused above it.
const unwrittenMax = 1 << 16

// Open reads what earlier processes left: what was under way when they died may
// have run. Errors are ErrLocked, ErrDamaged, faults of the configuration, and the
// file system's. It starts nothing.
func Open(cfg Config) (*Journal, error) {
	if cfg.BytesMax == 0 {
		cfg.BytesMax = BytesDefault
	}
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

// open reads the log. What it held of runs that are settled is removed as far as
// whole files go.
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
	_ = j.trim() // what it leaves is removed later; a log that broke says so
	return nil
}

// checkBatch is asked for every batch when the log is opened. Its times are not the
// log's to know: most of what it has may be settled.
func checkBatch(body []byte, count int) (int64, error) {
	var s items
	return filelog.Never, s.replay(body, count, 1)
}

// diskBytesMax bounds the files. What is held is within BytesMax. Above twice of that
// runs are moved (movingBytes), and what is being written meanwhile is within
// BytesMax too. The rest is for headers, and for one batch that is moved.
func diskBytesMax(bytesMax int64) int64 { return 3*bytesMax + 4*batchBytesMax }

func compactThreshold(bytesMax int64) int64 { return 2 * bytesMax }

func segmentBytes(bytesMax int64) int64 { return max(filelog.SegmentBytesMin, bytesMax/16) }

// Begin returns when the run is journaled, durably where there is a path: the caller
// may run then, and ends what it is given. Errors: ErrFull and ErrBroken, ErrInvalid,
// and ctx's. After any of them the caller must not run.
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
		_ = j.flushForgets(ctx) // reserve says whether it helped
	}
	rec, err := j.reserve(it)
	if err != nil {
		return err
	}
	err = j.write(ctx, it, rec)
	j.mu.Lock()
	defer j.mu.Unlock()
	if err == nil {
		it.state = open
		return nil
	}
	// Where the disk had no room it is not there; otherwise it may still come.
	j.drop(it, !errors.Is(err, ErrFull))
	return err
}

// reserve takes a run in, with room for its end, and returns its record.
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

// drop forgets an item here; told says that the log has to hear of it. mu is held.
func (j *Journal) drop(it *item, logForget bool) {
	if logForget && j.log != nil {
		j.mu.unwritten = append(j.mu.unwritten, it.id)
	}
	j.mu.bytes -= it.size
	j.mu.remove(it)
}

// usable returns why nothing can be begun, or nil; mu is held.
func (j *Journal) usable() error {
	if j.mu.closed {
		return fmt.Errorf("%w: the journal is closed", ErrBroken)
	}
	if j.log != nil && j.log.Stats().Broken {
		return ErrBroken
	}
	return nil
}

// Stats never waits for the disk.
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
		default: // it has not begun, or is gone
		}
	}
	return s
}

// Close gives the path back. Runs that are open cannot be ended any more: whoever
// opens the path next finds that they may have run. It is safe to call again.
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
	_ = j.flushForgets(ctx) // otherwise settled runs are sent again, which does no harm
	if err := j.log.Close(); err != nil {
		return fmt.Errorf("journal of unprotected runs: close: %w", err)
	}
	return nil
}

// diskContext bounds what nobody gave a context for.
func diskContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), endTimeout)
}
