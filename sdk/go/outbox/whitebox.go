//go:build whitebox

package outbox

import (
	"reflect"
	"sync/atomic"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// This file is for the tests in sdk/gotests.

// The unexported functions and methods of the same names.
var (
	NewWithClocks = newWithClocks
	Slot          = (*Event).slot

	Round         = (*Relay).round
	Lease         = (*Relay).lease
	ReadSlot      = (*Relay).readSlot
	PublishBatch  = (*Relay).publishBatch
	RecordResults = (*Relay).recordResults
	LeaseSweep    = (*Relay).leaseSweep
	SweepOnce     = (*Relay).sweepOnce
	CheckIndex    = (*Relay).checkIndex
	ReportStall   = (*Relay).reportStall
)

// PublishResult is what RecordResults stores for one event.
type PublishResult = publishResult

// The outcomes of Round.
const (
	RoundIdle       = roundIdle
	RoundBlocked    = roundBlocked
	RoundProgressed = roundProgressed
)

// RoundsPerPass is the number of rounds that it takes to try every slot.
const RoundsPerPass = slots / slotsPerRound

// ResetBlockedSlots ends the relay's backoff from blocked slots, which runs on real time.
func ResetBlockedSlots(r *Relay) { r.blocked.reset() }

// ResumeTopics ends the relay's backoff from failed topics, which runs on real time.
func ResumeTopics(r *Relay) { clear(r.topics.mu.failed) }

// Indexed returns the flag that makes the relay use the optional index.
func Indexed(r *Relay) *atomic.Bool { return &r.indexed }

// Statement returns a field of the statements for db's dialect. An unknown field gives invalid SQL.
func Statement(o *Outbox, db sqltx.Tx, field string) string {
	return reflect.ValueOf(*o.statementsFor(db)).FieldByName(field).String()
}
