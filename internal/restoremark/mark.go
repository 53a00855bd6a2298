// Package restoremark defines the restore mark and its state machine. A restore or a failover can
// lose records, whose events could then run again. The mark says up to when, so that servers can
// refuse the claims at risk.
package restoremark

import (
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Mark is the stored form of a restore mark. It has no field for State, which is derived.
type Mark struct {
	At         claim.Time `json:"at_us"`
	RestoredTo claim.Time `json:"restored_to_us,omitempty"` // time of the backup; 0 if not given
	Actor      string     `json:"actor"`
	Reason     string     `json:"reason,omitempty"`
	Marked     claim.Time `json:"marked_us"`
	// ClockBehind means that the store's clock was behind real time when the mark was set. At may
	// then be too early, and the store could reissue fencing tokens, which derive from its clock.
	ClockBehind bool `json:"clock_behind,omitempty"`
	// Provisional means that a server set the mark by itself, and Confirmed that it had proof of a loss.
	Provisional bool `json:"provisional,omitempty"`
	Confirmed   bool `json:"confirmed,omitempty"`

	AcceptedBy   string     `json:"accepted_by,omitempty"`
	AcceptReason string     `json:"accept_reason,omitempty"`
	Accepted     claim.Time `json:"accepted_us,omitempty"` // 0 until the loss is accepted
	// SkewCut is by how much an operator has shortened the longest skew allowance, claim.SkewMax.
	SkewCut time.Duration `json:"skew_cut_ns,omitempty"`

	// Previous is the mark that this one replaced, or nil if that is unknown.
	Previous *Mark `json:"previous,omitempty"`
	// Withdrawn is a later mark that an operator withdrew. Its Accepted fields describe the withdrawal.
	Withdrawn *Mark `json:"withdrawn,omitempty"`
}

// State is the state of a mark.
type State uint8

// The states. A withdrawal that uncovers an unsettled mark leads back to that mark's state.
const (
	None        State = iota
	Provisional       // set by a server; the events at risk get RESTORED
	Open              // set by an operator; they get TOO_OLD, or RESTORED without an event time
	Accepted          // they get TOO_OLD, or run without an event time
	Withdrawn         // the horizon before the mark applies again
)

// StateOf returns the state of m, which may be nil.
func StateOf(m *Mark) State {
	switch {
	case m == nil:
		return None
	case m.Accepted == 0 && m.Provisional:
		return Provisional
	case m.Accepted == 0:
		return Open
	case m.Withdrawn != nil:
		return Withdrawn
	}
	return Accepted
}

const (
	// NoHorizon is the At of the mark that stands for no restore. A stored 0 counts as damage.
	NoHorizon claim.Time = 1
	// previousMax bounds the marks that a stored one keeps.
	previousMax = 3
)

// trimmed returns a copy of m's chain of marks, cut to the given length.
func (m *Mark) trimmed(length int) *Mark {
	if m == nil || length == 0 {
		return nil
	}
	out := *m
	out.Previous, out.Withdrawn = m.Previous.trimmed(length-1), nil
	return &out
}

// Withdraw returns the earlier mark, which takes m's place so that its horizon applies
// again. It returns nil if that mark is unknown, because m is unreadable or too old.
func (m *Mark) Withdraw(actor, reason string, now claim.Time) *Mark {
	next := m.Previous.trimmed(previousMax)
	if next != nil {
		next.Withdrawn = m.trimmed(1)
		next.Withdrawn.AcceptedBy, next.Withdrawn.AcceptReason, next.Withdrawn.Accepted = actor, reason, now
	}
	return next
}

// SetAfter reports whether m, or the mark that was withdrawn in its favour, was set between lastWrite
// and now. If the database lacks that write but has the mark, the mark was set after the loss.
func (m *Mark) SetAfter(lastWrite, now claim.Time) bool {
	return m != nil && (m.covers(lastWrite, now) || m.Withdrawn.SetAfter(lastWrite, now))
}

func (m *Mark) covers(lastWrite, now claim.Time) bool {
	return m != nil && lastWrite != 0 && lastWrite < m.Marked && m.Marked <= now
}
