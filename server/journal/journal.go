// Package journal keeps the list of unprotected decisions: claims that were
// answered UNPROTECTED because the store could not be asked and the consumer's
// policy is FAIL_OPEN. It is an append-only list in files, bounded, and durable
// before the answer is sent; whoever cannot append fails closed. Afterwards it
// is read from the front, reconciled with the store, and removed.
//
// How it is kept is package filelog's, and so is what a crash, a full disk and
// damage do to it: what Append acknowledged is read after any crash, a torn tail
// is cut off, nothing damaged is skipped or deleted, and one process holds a
// directory. When Append returns an error its entries may be there or not, whole
// or not at all: an entry says that UNPROTECTED may have been answered, not that
// the effect happened. Reconciling must not take it for a completion.
//
// Entries hold event IDs, which are personal data. Files have mode 0600 and the
// directory 0700; the event IDs stay on disk, in the clear, until Remove
// unlinks them. Neither errors nor log lines show what is in an entry.
//
// To wire it: New at start; Append after the decision to fail open and before
// the answer; Stats for metrics; when the store answers again, All and Remove;
// Close when no call is in flight. A nil *Journal is one that is not there: its
// Append returns ErrBroken, so consumers fail closed.
package journal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/warifu/warifu/internal/filelog"
	"github.com/warifu/warifu/internal/filelog/disk"
	"github.com/warifu/warifu/storage/claim"
)

// Errors. Whoever gets one of the first two from Append answers "unavailable".
var (
	// ErrFull says that the journal's bound or the disk's space is reached, or
	// that too much waits for the disk. Later appends may succeed: after Remove,
	// or when there is space again.
	ErrFull = filelog.ErrFull
	// ErrBroken says that the journal is absent or closed, or that its disk
	// failed. It stays so until the process starts again.
	ErrBroken = filelog.ErrBroken
	// ErrDamaged says that what was acknowledged cannot be read. Move the
	// directory away, examine it, and start with an empty one.
	ErrDamaged = filelog.ErrDamaged
	// ErrLocked says that another process has the directory. Every process needs
	// its own.
	ErrLocked = filelog.ErrLocked
	// ErrInvalid says that the caller passed what no checked request has, or a
	// cursor from elsewhere. Nothing was changed.
	ErrInvalid = filelog.ErrInvalid
)

// errNotConfigured is what a journal says that nobody configured.
var errNotConfigured = fmt.Errorf("%w: no journal is configured", ErrBroken)

// Bounds and their defaults.
const (
	// BytesDefault bounds the journal's files together: some 300,000 entries
	// with event IDs of 40 bytes and one digest.
	BytesDefault = 64 << 20
	// BytesMin lets the largest append in.
	BytesMin = 4 << 20
	// SegmentBytesDefault is the size from which the next file is begun. Only
	// whole files are removed.
	SegmentBytesDefault = 4 << 20
)

// Config of a Journal. Dir and Clock are required; other zero values are the
// documented defaults.
type Config struct {
	// Dir is made when it is not there; the one it is in has to be. It belongs on a volume that outlives the
	// process, and better not on the store's: what fails there fails here too.
	Dir string
	// BytesMax bounds all files together; BytesDefault when 0, at least BytesMin.
	// A journal that is larger already is full until it is removed from.
	BytesMax int64
	// SegmentBytes is the size from which a new file is begun.
	// SegmentBytesDefault when 0, at most half of BytesMax. One group of appends
	// may exceed it.
	SegmentBytes int64
	// Clock stamps entries that carry no time.
	Clock func() time.Time
	// Logger takes a line when the journal breaks, fills up, or cut off a torn
	// tail. Nothing is logged when nil.
	Logger *slog.Logger
	// FS is the operating system's when nil.
	FS disk.FS
}

// logConfig checks the configuration and returns the log's.
func (c *Config) logConfig() (filelog.Config, error) {
	if c.BytesMax == 0 {
		c.BytesMax = BytesDefault
	}
	if c.SegmentBytes == 0 {
		c.SegmentBytes = min(SegmentBytesDefault, c.BytesMax/2)
	}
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

// Cursor is the place of an entry, counted from 1 and never used again, not
// after Remove and not after a restart. 0 is before the first one.
type Cursor = filelog.Cursor

// Journal is safe for concurrent use.
type Journal struct {
	cfg Config
	log *filelog.Log
}

// New locks the directory, checks every file, cuts off what a crash tore, and
// makes durable what it keeps. It starts nothing. Errors are ErrLocked,
// ErrDamaged, faults of the configuration, and the file system's.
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

// Append returns nil when the entries are durable. They are written together
// or not at all, and with those of other callers who came while the disk
// worked: one write and one sync for all of them.
//
// Errors: ErrFull and ErrBroken, upon which the caller fails closed;
// ErrInvalid for entries that no checked request brings, or more than
// EntriesMax; ctx's, when it ends first. After any of them but ErrInvalid the
// entries may be there all the same.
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

// Close answers the appends that are under way, vouches for the last group and
// gives the directory back. The journal is broken from then on.
func (j *Journal) Close() error {
	if j == nil {
		return nil
	}
	if err := j.log.Close(); err != nil {
		return fmt.Errorf("journal: close: %w", err)
	}
	return nil
}

// Stats is what metrics show. Counters begin with the process.
type Stats struct {
	Entries  uint64     // held now
	Bytes    int64      // of all files
	BytesMax int64      // when Bytes comes near it, FAIL_OPEN ends
	Segments int        // files
	Oldest   claim.Time // time of the oldest entry held; claim.Never when there is none
	Broken   bool       // absent, closed or failed

	Appended uint64 // entries acknowledged
	Removed  uint64 // entries removed
	Groups   uint64 // writes, each with one sync
	Full     uint64 // appends refused with ErrFull
	Failed   uint64 // appends refused with ErrBroken
}

// Stats never waits for the disk.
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
