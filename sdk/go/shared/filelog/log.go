// Package filelog implements a durable, size-limited, append-only log of opaque records.
// The Warifu server and client use it for their journals, which record the handlers that
// ran without deduplication during an outage.
//
// The files outlive an upgrade, so every format version must stay readable.
//
// # Guarantees
//
//   - If Append returns nil, its records are on disk and survive a crash. If it returns an
//     error, either all of its records or none of them were written.
//   - [New] truncates a write that a crash left incomplete. Records are written in frames,
//     and each frame stores how much of the file was already durable. If a later frame shows
//     that unreadable data was durable, the log reports [ErrDamaged] instead of truncating.
//     The last write before a crash has no later frame, so corruption there looks like an
//     incomplete write. Close adds a final frame to avoid this after a clean shutdown.
//   - The log never skips or deletes data that it reports as corrupt. An operator must
//     move the directory aside and inspect it. The new log starts empty.
//   - Only one process can use a directory. The operating system releases the lock when
//     the process exits.
//
// Records may contain personal data. They stay on disk unencrypted until Remove unlinks
// their file. Files have mode 0600 and the directory has mode 0700. Errors and log messages
// never include the contents of a record.
package filelog

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
)

// Errors returned by this package.
var (
	// ErrFull means that the log has reached Config.BytesMax, the disk is full, or the write
	// queue is full. A later append can succeed after Remove or once space is available.
	ErrFull = errors.New("the log is full")
	// ErrBroken means that the log is closed or that a disk operation failed. A failed log stays
	// unwritable until it is reopened.
	ErrBroken = errors.New("the log cannot be written")
	// ErrDamaged means that acknowledged records are corrupt or missing.
	ErrDamaged = errors.New("the log is corrupt; move its directory aside for inspection and restart with an empty one")
	// ErrLocked means that another process is using the directory.
	ErrLocked = disk.ErrLocked
	// ErrInvalid means that a batch exceeds the configured limits, or that a cursor is not
	// from this log. Nothing was changed.
	ErrInvalid = errors.New("invalid argument")
)

// Never is the value of Batch.Oldest when no record has a timestamp.
const Never int64 = math.MaxInt64

// SegmentBytesMin is the minimum for Config.SegmentBytes.
const SegmentBytesMin = 4 << 10

// Batch is the set of records that one Append writes.
type Batch struct {
	// Body holds the encoded records. The caller defines their format.
	Body []byte
	// Count is the number of records in Body.
	Count int
	// Oldest is the earliest timestamp of the records, in the caller's unit, or [Never].
	Oldest int64
}

// Config configures a [Log]. All fields are required, except those with a default and
// [Config.Meanwhile].
type Config struct {
	// Dir is the log's directory. New creates it if needed, but its parent must exist. Put
	// it on a persistent volume.
	Dir string
	// BytesMax limits the total size of the files. A log that is already larger is full
	// until Remove frees enough space.
	BytesMax int64
	// SegmentBytes is the file size at which the log starts a new file. It must be between
	// [SegmentBytesMin] and half of BytesMax. A single write, which combines concurrent appends,
	// can exceed it. Remove deletes only whole files.
	SegmentBytes int64
	// BatchRecordsMax and BatchBytesMax limit the size of a batch. Never lower them for an
	// existing log, because a larger stored batch would be read as incomplete or corrupt.
	BatchRecordsMax int
	BatchBytesMax   int
	// QueueBytesMax limits the bytes that wait in memory during a disk write. A single batch
	// may exceed it. Default: [QueueBytesDefault].
	QueueBytesMax int64
	// Oldest is called for each stored batch when the log is opened. It returns the batch's Oldest
	// value, or [ErrDamaged] if the body does not contain the given number of records.
	Oldest func(body []byte, count int) (int64, error)
	// Name and Meanwhile appear in the Logger's messages. Name identifies this log. The Meanwhile
	// field describes what happens while the log cannot be written.
	Name, Meanwhile string
	// Logger receives a message when the log fails, becomes full or truncates an incomplete
	// write. By default nothing is logged.
	Logger *slog.Logger
	// FS is the file system. Default: [disk.OS].
	FS disk.FS
}

// Validate sets the defaults and returns an error that lists every invalid setting. [New]
// calls it.
func (c *Config) Validate() error {
	if c.QueueBytesMax == 0 {
		c.QueueBytesMax = QueueBytesDefault
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.FS == nil {
		c.FS = disk.OS()
	}
	var errs []error
	rejectIf := func(invalid bool, format string, args ...any) {
		if invalid {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	rejectIf(c.Dir == "", "Dir is required")
	rejectIf(c.Oldest == nil, "Oldest is required")
	rejectIf(c.Name == "", "Name is required")
	rejectIf(c.SegmentBytes < SegmentBytesMin || c.SegmentBytes > c.BytesMax/2,
		"SegmentBytes %d must be between %d and half of BytesMax", c.SegmentBytes, SegmentBytesMin)
	rejectIf(c.QueueBytesMax < 0, "QueueBytesMax must not be negative")
	rejectIf(c.BatchRecordsMax < 1 || c.BatchRecordsMax > math.MaxInt32,
		"BatchRecordsMax %d must be between 1 and %d", c.BatchRecordsMax, math.MaxInt32)
	rejectIf(c.BatchBytesMax < 1 || c.BatchBytesMax > math.MaxInt32 || Size(c.BatchBytesMax)+headerBytes > c.BytesMax,
		"BatchBytesMax %d must be at least 1 and fit within BytesMax %d", c.BatchBytesMax, c.BytesMax)
	return errors.Join(errs...)
}

// Cursor is the position of a record. Positions start at 1 and are never reused, even after
// Remove or a restart. The zero Cursor is before the first record.
type Cursor uint64

// Log is an open log. It is safe for concurrent use.
type Log struct {
	cfg    Config
	fs     disk.FS
	unlock func() error
	writer sync.WaitGroup // the writer goroutine, which runs while appends are queued

	// files is locked for every change on disk, such as a group commit or a removal.
	files struct {
		sync.Mutex
		active disk.File
		buf    []byte
		full   bool // the "log is full" warning has been logged
		// finalized means that Close need not write its final frame to the active file.
		finalized bool
	}
	// mu is never held during disk I/O.
	mu struct {
		sync.Mutex
		segments []segment // oldest first; the last is active
		queue    []*pendingAppend
		queued   int64 // bytes in queue
		writing  bool
		closed   bool
		broken   error // wraps ErrBroken and the cause
		counts   counts
	}
}

type counts struct{ appended, removed, groups, full, failed uint64 }

// New opens the log in cfg.Dir. It locks the directory, verifies every file, truncates an
// incomplete last write and syncs the remaining data. It starts no goroutines. It returns
// [ErrLocked], [ErrDamaged], a configuration error or a file system error.
func New(cfg Config) (*Log, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	l := &Log{cfg: cfg, fs: cfg.FS}
	unlock, err := l.fs.Lock(cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", cfg.Dir, err)
	}
	l.unlock = unlock
	if err := l.recover(); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", cfg.Dir, err), unlock())
	}
	return l, nil
}

// Close waits for in-flight appends, writes a final frame that marks them as durable, and
// unlocks the directory. Later appends return [ErrBroken].
func (l *Log) Close() error {
	l.mu.Lock()
	if l.mu.closed {
		l.mu.Unlock()
		return nil
	}
	l.mu.closed = true
	l.mu.Unlock()
	l.writer.Wait()

	l.files.Lock()
	defer l.files.Unlock()
	l.writeFinalFrame()
	return errors.Join(l.files.active.Close(), l.unlock())
}

// checkWritable returns an error if the log is broken or closed. l.mu is held.
func (l *Log) checkWritable() error {
	if l.mu.broken != nil {
		return l.mu.broken
	}
	if l.mu.closed {
		return fmt.Errorf("%w: it is closed", ErrBroken)
	}
	return nil
}

// Stats is a snapshot of a log's metrics. The counters start at zero when the log is opened.
type Stats struct {
	Records  uint64 // records currently stored
	Bytes    int64  // total size of the files
	BytesMax int64
	Segments int   // number of files
	Oldest   int64 // timestamp of the oldest stored record, or Never
	Broken   bool  // whether the log is closed or has failed

	Appended uint64 // records acknowledged
	Removed  uint64 // records removed
	Groups   uint64 // writes, each with one sync
	Full     uint64 // appends rejected with ErrFull
	Failed   uint64 // appends rejected with ErrBroken
}

// Stats returns the current metrics. It never waits for the disk.
func (l *Log) Stats() Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := &l.mu.counts
	s := Stats{
		Bytes: l.bytes(), BytesMax: l.cfg.BytesMax, Segments: len(l.mu.segments), Oldest: Never, Broken: l.checkWritable() != nil,
		Appended: n.appended, Removed: n.removed, Groups: n.groups, Full: n.full, Failed: n.failed,
	}
	for i := range l.mu.segments {
		s.Records += l.mu.segments[i].records()
		s.Oldest = min(s.Oldest, l.mu.segments[i].oldest)
	}
	return s
}

// bytes returns the total size of the files. l.mu is held.
func (l *Log) bytes() (n int64) {
	for i := range l.mu.segments {
		n += l.mu.segments[i].size
	}
	return n
}
