// Package runs is a client's journal of unprotected runs: those that it makes while
// nobody can be asked and the consumer's policy is to fail open. Each is begun in
// the journal, ended there, and reconciled with the service when it answers again.
//
// # Why a run is begun before it runs
//
// What is journaled only when it has ended is not known of while it runs: a process
// that dies then leaves an effect and no word of it, and the event is granted once
// more as if nothing had been. So Begin is durable before it returns, and whoever
// gets an error does not run. What is only begun is reconciled as "may have run".
// Begin also reserves what ends the run: a journal that is full refuses runs before
// they begin, and never loses the end of one that did.
//
// # What it promises
//
// With a path, after a crash at any moment:
//
//   - every run whose Begin returned nil is pending, until it is settled or void;
//   - every run whose Ran returned nil is pending as ran, with its completion;
//   - a run whose Ran returned an error is pending as either.
//
// What is void or settled is not pending any more, unless the crash came before the
// disk had that: then it is reconciled once more. The service tells a run by its
// attempt and settles it once, so sending again does no harm; losing would.
//
// Without a path all is in memory, and the same but for crashes.
//
// # How it is kept
//
// All that is not settled is in memory, bounded by BytesMax. Files are package
// filelog's: a record for each begin and end, and one that says what to forget. Only
// whole files can be removed, and only the oldest, so a run that takes long would
// keep all that came after it. When the files are twice as large as what they may
// hold, the oldest runs are written again behind the newest. They are never larger
// than three times BytesMax and some MiB. They hold event IDs and results in the
// clear, and are readable by their owner only.
package runs

import (
	"errors"
	"log/slog"
	"time"

	"github.com/warifu/warifu/internal/filelog"
	"github.com/warifu/warifu/internal/filelog/disk"
)

// Errors.
var (
	// ErrFull says that the bound is reached, or the disk has no space: the run must
	// not begin. It ends when runs are settled.
	ErrFull = filelog.ErrFull
	// ErrBroken says that the journal is closed or its disk failed, for good. What
	// is pending can still be read and settled until it is closed.
	ErrBroken = filelog.ErrBroken
	// ErrLocked says that another process has the path, or another client of this
	// one.
	ErrLocked = filelog.ErrLocked
	// ErrDamaged says that what had been acknowledged cannot be read.
	ErrDamaged = filelog.ErrDamaged
	// ErrInvalid says that a run is beyond the limits of the contract.
	ErrInvalid = filelog.ErrInvalid
	// ErrEnded says that a run was ended before.
	ErrEnded = errors.New("the run has already ended")
)

// Bounds and their defaults.
const (
	// BytesDefault bounds what waits and what is under way: some 10,000 runs at a
	// time.
	BytesDefault = 16 << 20
	// BytesMin is the least there is for BytesMax.
	BytesMin = 64 << 10
	// endReserveBytes is reserved for what ends a run: results of about this size are kept
	// however full the journal is, longer ones while there is room.
	endReserveBytes = 1 << 10
	// endTimeout bounds how long the end of a run waits for the disk.
	endTimeout = 10 * time.Second
)

// Digest is a fingerprint of an event's content.
type Digest struct {
	Scheme string
	Value  []byte
}

// Run is one that nobody protects.
type Run struct {
	Consumer, EventID, AttemptID string
	Digests                      []Digest
	At                           time.Time // when it began; Begin stamps it when zero
}

// Completion is what a run left. Numbers are the API's.
type Completion struct {
	Outcome     int32
	Body        []byte
	ContentType string
	Metadata    map[string]string
	Omitted     int32
	SHA256      []byte // of a body that is left out
}

// Entry is a run to be reconciled. It is shared, and for reading.
type Entry struct {
	Run
	// Ran: the effect finished, and Completion is what it left. Otherwise it may
	// have run, and Completion is nil.
	Ran        bool
	Completion *Completion
}

// Config of a Journal. Clock is required.
type Config struct {
	// Path is a directory of this client alone, made where the one that it is in is
	// there. Without one the journal is in memory, and what is in it is lost with the
	// process.
	Path string
	// BytesMax bounds what is held: entries that wait, and room for all that may
	// come of open runs. BytesDefault when 0, at least BytesMin.
	BytesMax int64
	Clock    func() time.Time
	// Logger takes a line when the journal breaks, fills up, or lost a torn tail.
	// Nothing is logged when nil.
	Logger *slog.Logger

	fs disk.FS // for tests that crash it
}

// Stats is what metrics show.
type Stats struct {
	Waiting int // entries to be reconciled
	Open    int // runs under way
	// Bytes is what they hold, of BytesMax, with what open runs have reserved.
	Bytes, BytesMax int64
	Refused         uint64 // runs that were not begun, for ErrFull or ErrBroken
	Broken          bool   // closed or failed
	// Oldest is when the first of those that wait began; zero when none waits.
	Oldest time.Time
}
