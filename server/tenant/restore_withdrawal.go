package tenant

import "github.com/warifu/warifu/storage/claim"

// A mark keeps the one that it replaced. A withdrawal stores that earlier mark again, so that servers
// of earlier releases also return to its horizon.

const (
	// noHorizon is the At of the mark that stands for no restore. Earlier releases read 0 as damage.
	noHorizon claim.Time = 1
	// previousMax bounds the marks that a stored one keeps.
	previousMax = 3
)

// Next returns an open mark that covers the losses up to at, and those of the current mark.
func (m *Marks) Next(at, now claim.Time) *RestoreMark {
	previous := &RestoreMark{At: noHorizon, Accepted: noHorizon}
	if m.Mark != nil {
		previous = m.Mark.trimmed(previousMax)
	}
	return &RestoreMark{At: m.Until(at), Marked: now, Previous: previous}
}

// trimmed returns a copy of r's chain of marks, cut to the given length.
func (r *RestoreMark) trimmed(length int) *RestoreMark {
	if r == nil || length == 0 {
		return nil
	}
	out := *r
	out.Previous, out.Withdrawn = r.Previous.trimmed(length-1), nil
	return &out
}

// Withdraw returns the mark that takes r's place if nothing was lost. It returns nil if the earlier
// horizon is unknown, because r is unreadable or comes from an earlier release.
func (r *RestoreMark) Withdraw(actor, reason string, now claim.Time) *RestoreMark {
	next := r.Previous.trimmed(previousMax)
	if next != nil {
		next.Withdrawn = r.trimmed(1)
		next.Withdrawn.AcceptedBy, next.Withdrawn.AcceptReason, next.Withdrawn.Accepted = actor, reason, now
	}
	return next
}

// SetAfter reports whether r, or the mark that was withdrawn in its favour, was set between lastWrite
// and now. If the database lacks that write but has the mark, the mark was set after the loss.
func (r *RestoreMark) SetAfter(lastWrite, now claim.Time) bool {
	return r != nil && lastWrite != 0 && (lastWrite < r.Marked && r.Marked <= now || r.Withdrawn.SetAfter(lastWrite, now))
}
