// Package runjournal is the client's journal of unprotected runs: events that it processes without a
// lease during an outage, under FAIL_OPEN. Runs stay in the journal until the client has reconciled
// them with the server.
//
// A run is journaled before it starts, so a crash cannot hide a side effect. A run without an end
// record is reconciled as "may have run". Begin reserves space for the end record, so a full
// journal refuses new runs but never loses the outcome of a started one.
//
// # Guarantees
//
// The client calls Begin before a run. Afterwards it calls Ran with the completion, or voids the
// run if it had no effect. If the journal is on disk, then after a crash at any moment:
//
//   - If Begin succeeded, the run is still in the journal, unless it was reconciled or voided.
//   - If the call to Ran succeeded, the run has its completion.
//   - If the call to Ran failed, the run may or may not have its completion.
//
// A reconciled or voided run can reappear if its removal was not yet durable. The server identifies
// runs by attempt ID, so reconciling one twice is harmless.
//
// # Storage
//
// All unreconciled runs are held in memory, up to BytesMax, and logged through package filelog.
// That log can delete only its oldest files, so one long run would keep all later files. When the
// log reaches twice BytesMax, compaction copies the oldest live runs to its end. The log never
// exceeds three times BytesMax plus 4 MiB. Its files contain unencrypted event IDs and results, and
// only their owner can read them.
package runjournal

import (
	"errors"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
)

var (
	// ErrFull means that the journal or the disk is full. Reconciling runs frees space.
	ErrFull = filelog.ErrFull
	// ErrBroken means that the journal is closed or its disk has failed permanently. Pending runs
	// can still be read and reconciled until Close.
	ErrBroken = filelog.ErrBroken
	// ErrLocked means that another client or process has the directory open.
	ErrLocked = filelog.ErrLocked
	// ErrDamaged means that an acknowledged record is corrupt.
	ErrDamaged = filelog.ErrDamaged
	// ErrInvalid means that a run exceeds the API's limits.
	ErrInvalid = filelog.ErrInvalid
	// ErrEnded means that the run has already ended.
	ErrEnded = errors.New("the run has already ended")
)

const (
	// BytesDefault is the default BytesMax, enough for about 10,000 runs.
	BytesDefault = 16 << 20
	// BytesMin is the smallest valid BytesMax.
	BytesMin = 64 << 10
	// endReserveBytes is reserved for each run's end record. A larger result needs free space.
	endReserveBytes = 1 << 10
	// endTimeout bounds the wait for a run's end record to reach the disk.
	endTimeout = 10 * time.Second
)

// Digest is a fingerprint of an event's content.
type Digest struct {
	Scheme string
	Value  []byte
}

// Run is one unprotected attempt at an event.
type Run struct {
	Consumer, EventID, AttemptID string
	Digests                      []Digest
	At                           time.Time // start time; Begin sets it if it is zero
}

// Completion is a run's result. Outcome and Omitted hold the API's enum values.
type Completion struct {
	Outcome     int32
	Body        []byte
	ContentType string
	Metadata    map[string]string
	Omitted     int32
	SHA256      []byte // digest of an omitted body
}

// Entry is a run to be reconciled. It shares memory with the journal, so do not modify it.
type Entry struct {
	Run
	// Ran reports that the run finished. Otherwise its outcome is unknown and Completion is nil.
	Ran        bool
	Completion *Completion
}

// Config configures a Journal. Clock is required.
type Config struct {
	// Path is the journal's dedicated directory. Open creates it if its parent exists. If Path is
	// empty, the journal is in memory and is lost when the process exits.
	Path string
	// BytesMax bounds the size of all unreconciled runs. Zero selects BytesDefault.
	BytesMax int64
	Clock    func() time.Time
	// Logger, if set, reports when the journal breaks, fills up or discards a torn write.
	Logger *slog.Logger

	fs disk.FS // replaced in crash tests
}

// Stats describes a Journal.
type Stats struct {
	Waiting int // entries to be reconciled
	Open    int // runs in flight
	// Bytes is the size in use, including the reservations of open runs.
	Bytes, BytesMax int64
	Refused         uint64 // Begin calls that failed with ErrFull or ErrBroken
	Broken          bool   // closed or failed
	// Oldest is the start time of the oldest waiting run, or zero.
	Oldest time.Time
}
