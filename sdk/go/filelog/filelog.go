// Package filelog forwards to Warifu's internal crash-safe append-only log.
//
// Deprecated: This package is an implementation detail and remains only for compatibility.
package filelog

import "github.com/warifu/warifu/internal/filelog"

// Log is an append-only log in a directory.
type Log = filelog.Log

// Config configures a [Log].
type Config = filelog.Config

// Batch is a group of records read from a [Log].
type Batch = filelog.Batch

// Cursor is a position in a [Log].
type Cursor = filelog.Cursor

// Fields decodes the fields of a record.
type Fields = filelog.Fields

// Found describes what recovery found in the directory.
type Found = filelog.Found

// Front describes the oldest records of a [Log].
type Front = filelog.Front

// Stats holds the counters of a [Log].
type Stats = filelog.Stats

// Defaults and limits of a [Log].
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

// Size returns the size on disk of a record of n bytes.
func Size(n int) int64 { return filelog.Size(n) }
