// Package filelog forwards to Warifu's internal crash-safe append-only log.
//
// Deprecated: This package is an implementation detail and remains only for compatibility.
package filelog

import "github.com/warifu/warifu/internal/filelog"

// Log is an append-only log in a directory.
type Log = filelog.Log

// Config configures a [Log].
type Config = filelog.Config

// Batch is the set of records that one Append writes.
type Batch = filelog.Batch

// Cursor is a position in a [Log].
type Cursor = filelog.Cursor

// Fields decodes the fields of a record.
type Fields = filelog.Fields

// Found is a stored batch and the cursor of its first record.
type Found = filelog.Found

// Front is the oldest file of a [Log] that holds records.
type Front = filelog.Front

// Stats is a snapshot of the metrics of a [Log].
type Stats = filelog.Stats

// The default queue size, the minimum file size, and the timestamp that means "none".
const (
	QueueBytesDefault = filelog.QueueBytesDefault
	SegmentBytesMin   = filelog.SegmentBytesMin
	Never             = filelog.Never
)

// Errors of a [Log].
var (
	ErrFull    = filelog.ErrFull
	ErrBroken  = filelog.ErrBroken
	ErrDamaged = filelog.ErrDamaged
	ErrLocked  = filelog.ErrLocked
	ErrInvalid = filelog.ErrInvalid
)

// New opens a [Log].
func New(cfg Config) (*Log, error) { return filelog.New(cfg) }

// NewFields returns a decoder for b.
func NewFields(b []byte) *Fields { return filelog.NewFields(b) }

// AppendText appends s to b with a length prefix.
func AppendText(b []byte, s string) []byte { return filelog.AppendText(b, s) }

// Size returns the size on disk of a batch with an n-byte body.
func Size(n int) int64 { return filelog.Size(n) }
