// Package journal records the claims that a server let through as UNPROTECTED, because the store
// was unavailable and the consumer's policy is FAIL_OPEN. The server appends an entry durably
// before it responds, and fails closed if it cannot. Package settle later reconciles the entries
// with the store and removes them.
//
// An entry means only that the handler may have run, and must not be treated as a completion.
// Package filelog stores the entries, and defines the behavior on a crash, a full disk or
// corruption.
//
// Entries contain event IDs, which are personal data. They stay on disk unencrypted until Remove.
// Files have mode 0600 and the directory 0700. Errors and logs never include an entry's contents.
package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
	"github.com/warifu/warifu/storage/claim"
)

// Errors of a Journal. After ErrFull or ErrBroken from Append, fail the claim as unavailable.
var (
	// ErrFull means that the journal, the disk or the write queue is full. A later append can
	// succeed after Remove or once space is available.
	ErrFull = filelog.ErrFull
	// ErrBroken means that the journal is nil or closed, or that its disk failed. It lasts until
	// the process restarts.
	ErrBroken = filelog.ErrBroken
	// ErrDamaged means that acknowledged entries are corrupt. Move the directory aside, inspect it,
	// and restart with an empty one.
	ErrDamaged = filelog.ErrDamaged
	// ErrLocked means that another process is using the directory. Each needs a separate one.
	ErrLocked = filelog.ErrLocked
	// ErrInvalid means that an entry is invalid or a cursor is unknown. Nothing was changed.
	ErrInvalid = filelog.ErrInvalid
)

var errNotConfigured = fmt.Errorf("%w: the journal is off", ErrBroken)

// Size limits and defaults.
const (
	// BytesDefault holds about 300,000 entries with a 40-byte event ID and one digest.
	BytesDefault = 64 << 20
	// BytesMin is the minimum for Config.BytesMax. It fits the largest append.
	BytesMin = 4 << 20
	// SegmentBytesDefault is the default for Config.SegmentBytes.
	SegmentBytesDefault = 4 << 20
)

// Config configures a Journal. Dir and Clock are required.
type Config struct {
	// Dir is created if missing, but its parent must exist. Put it on a persistent volume,
	// preferably not the store's, so that they do not fail together.
	Dir string
	// BytesMax limits the total size of the files. A journal that is already larger is full until
	// Remove frees space. Default: BytesDefault.
	BytesMax int64
	// SegmentBytes is the size at which a new file starts, at most half of BytesMax. Appends that
	// share one write are never split, so a file may be larger. Default: SegmentBytesDefault.
	SegmentBytes int64
	// Clock stamps entries that carry no time.
	Clock func() time.Time
	// Logger, if set, reports when the journal fails, fills up or truncates an incomplete write.
	Logger *slog.Logger
	// FS is the file system. Default: the operating system's.
	FS disk.FS
}

// logConfig applies defaults, validates c and converts it to the log's configuration.
func (c *Config) logConfig() (filelog.Config, error) {
	c.BytesMax = cmp.Or(c.BytesMax, BytesDefault)
	c.SegmentBytes = cmp.Or(c.SegmentBytes, min(SegmentBytesDefault, c.BytesMax/2))
	out := filelog.Config{
		Dir: c.Dir, BytesMax: c.BytesMax, SegmentBytes: c.SegmentBytes, BatchRecordsMax: EntriesMax, BatchBytesMax: bodyBytesMax,
		Oldest: oldestTime, Name: "fail-open journal", Meanwhile: "consumers with FAIL_OPEN fail closed",
		Logger: c.Logger, FS: c.FS,
	}
	errs := []error{out.Validate()}
	rejectIf := func(invalid bool, format string, args ...any) {
		if invalid {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	rejectIf(c.Clock == nil, "Clock is missing")
	rejectIf(c.BytesMax < BytesMin, "BytesMax %d is less than %d", c.BytesMax, BytesMin)
	return out, errors.Join(errs...)
}

// Cursor is the position of an entry. Positions start at 1 and are never reused, even after Remove
// or a restart. Zero is before the first entry.
type Cursor = filelog.Cursor

// Journal is safe for concurrent use. A nil *Journal means that none is configured. Its Append
// returns ErrBroken, so consumers fail closed.
type Journal struct {
	cfg Config
	log *filelog.Log
}

// New locks the directory, verifies every file, truncates an incomplete last write and syncs the
// rest. It returns ErrLocked, ErrDamaged, a configuration error or a file system error.
func New(cfg Config) (*Journal, error) {
	log, err := cfg.logConfig()
	if err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	l, err := filelog.New(log)
	if err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	return &Journal{cfg: cfg, log: l}, nil
}

// Dir returns the journal's directory.
func (j *Journal) Dir() string { return j.cfg.Dir }

// Append writes entries atomically and waits until they are durable. Concurrent calls share one
// write and one sync.
//
// It returns ErrFull, ErrBroken, ctx's error, or ErrInvalid for an invalid entry or more than
// EntriesMax entries. After any error except ErrInvalid, the entries may still have been written.
func (j *Journal) Append(ctx context.Context, entries []Entry) error {
	if j == nil {
		return fmt.Errorf("journal: append: %w", errNotConfigured)
	}
	if len(entries) == 0 {
		return nil
	}
	b, err := encode(entries, claim.FromTime(j.cfg.Clock()))
	if err == nil {
		_, err = j.log.Append(ctx, b)
	}
	if err != nil {
		return fmt.Errorf("journal: append: %w", err)
	}
	return nil
}

// Close waits for appends in flight and unlocks the directory. Later appends return ErrBroken.
func (j *Journal) Close() error {
	if j == nil {
		return nil
	}
	if err := j.log.Close(); err != nil {
		return fmt.Errorf("journal: close: %w", err)
	}
	return nil
}

// Stats is a snapshot of the journal's metrics. Counters start at zero when it is opened.
type Stats struct {
	Entries  uint64     // entries currently stored
	Bytes    int64      // total size of the files
	BytesMax int64      // at this size, FAIL_OPEN consumers fail closed
	Segments int        // number of files
	Oldest   claim.Time // time of the oldest entry held; claim.Never when there is none
	Broken   bool       // the journal is nil, closed or has failed

	Appended uint64 // entries acknowledged
	Removed  uint64 // entries removed
	Groups   uint64 // writes, each with one sync
	Full     uint64 // appends refused with ErrFull
	Failed   uint64 // appends refused with ErrBroken
}

// Stats returns the current metrics. It never waits for the disk.
func (j *Journal) Stats() Stats {
	if j == nil {
		return Stats{Oldest: claim.Never, Broken: true}
	}
	s := j.log.Stats()
	return Stats{
		Entries: s.Records, Bytes: s.Bytes, BytesMax: s.BytesMax, Segments: s.Segments, Oldest: claim.Time(s.Oldest), Broken: s.Broken,
		Appended: s.Appended, Removed: s.Removed, Groups: s.Groups, Full: s.Full, Failed: s.Failed,
	}
}
