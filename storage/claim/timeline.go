package claim

import (
	"cmp"
	"slices"
)

// The limits of a record's history, its list of attempts and operator actions. Beyond them, the
// oldest entries are dropped, except for the first attempt.
const (
	TimelineEntriesMax = 32
	HistoryBytesMax    = 4 << 10
)

// AttemptStatus says how an attempt ended. The values are stored and must not change.
type AttemptStatus uint8

// The statuses of an attempt.
const (
	StatusUnknown AttemptStatus = iota
	StatusRunning
	StatusSucceeded
	StatusRejected
	StatusReleased
	StatusLeaseExpired
	StatusInterrupted // an operator ended its live lease
	StatusFailed      // it reported a failure, and left its lease to expire
)

// Timeline is the decoded history of a record.
type Timeline struct {
	Entries []Entry // oldest first
	// Truncated means that entries were dropped to stay within the limits.
	Truncated bool
	// Partial means that entries may be missing, because the stored history is absent or
	// unreadable, or does not cover the latest grant.
	Partial bool
}

// Entry is an attempt, or an operator's action on the attempt with the same fence.
type Entry struct {
	At    Time
	Fence Fence
	// Verb is the operator's action: ResolveComplete, ResolveRetry or Forget. It is the zero value,
	// NoSwap, if the entry is an attempt.
	Verb SwapKind

	// These describe an attempt.
	Attempt   uint32
	AttemptID AttemptID
	Caller    Caller
	Status    AttemptStatus
	EndedAt   Time

	// These describe an operator's action.
	Actor, Reason string
}

// Timeline returns the record's attempts and operator actions as of now.
//
// The latest attempt is derived from the record's own fields, so completions,
// extensions and releases do not have to rewrite the history.
func (r *Record) Timeline(now Time) Timeline {
	if r.State == Absent {
		return Timeline{}
	}
	t, caller := decodeHistory(r)
	latest := Entry{At: r.GrantedAt, Fence: r.Fence, Attempt: r.Attempt, AttemptID: r.AttemptID, Caller: caller}
	latest.Status, latest.EndedAt = r.attemptEnd(now)

	i := slices.IndexFunc(t.Entries, func(e Entry) bool { return e.Fence == r.Fence && e.Verb == NoSwap })
	switch {
	case i < 0:
		t.Entries = append(t.Entries, latest)
	case r.State == Completed && t.Entries[len(t.Entries)-1].Verb != ResolveComplete:
		t.Entries[i] = latest // the worker completed late, after an operator had allowed a retry
	}
	return t
}

// retriedAt returns when an operator last released the latest attempt, or 0.
func (r *Record) retriedAt() Time {
	t, _ := decodeHistory(r)
	for _, e := range slices.Backward(t.Entries) {
		if e.Fence == r.Fence && e.Verb == ResolveRetry {
			return e.At
		}
	}
	return 0
}

func (r *Record) attemptEnd(now Time) (AttemptStatus, Time) {
	switch {
	case (r.State == InProgress || r.State == InDoubt) && r.reported():
		return StatusFailed, DecodeProgress(r.Progress).At
	case r.Live(now):
		return StatusRunning, 0
	case r.State == InProgress || r.State == InDoubt:
		return StatusLeaseExpired, r.LeaseUntil
	case r.State == Released:
		return StatusReleased, r.EndedAt
	case r.Completion == nil:
		return StatusUnknown, 0
	case r.Completion.Outcome == Rejected:
		return StatusRejected, r.EndedAt
	}
	return StatusSucceeded, r.EndedAt
}

// historyAfterGrant returns the encoded history of rec after the event is granted to req.
func historyAfterGrant(rec *Record, req *Request) []byte {
	if rec.History == nil && req.anonymous() {
		return nil // without caller information, no history is kept
	}
	t := rec.Timeline(Never) // at the time Never, every lease has expired, so the previous attempt is recorded as ended
	return encodeHistory(t, req.Attempt, &req.Caller, cmp.Or(req.Description, rec.Description()))
}

// historyAfterVerb returns the encoded history of rec after the operator's action v.
func historyAfterVerb(rec *Record, v *Verb, now Time) []byte {
	if rec.History == nil && v.Actor == "" {
		return nil
	}
	t := rec.Timeline(now)
	if last := &t.Entries[len(t.Entries)-1]; last.Status == StatusRunning {
		last.Status, last.EndedAt = StatusInterrupted, now
	}
	t.Entries = append(t.Entries, Entry{
		At: now, Fence: rec.Fence, Verb: v.Kind, Actor: clip(v.Actor, actorBytesMax), Reason: clip(v.Reason, reasonBytesMax),
	})
	_, caller := decodeHistory(rec)
	var description Description
	if v.Kind != Forget {
		description = rec.Description()
	}
	return encodeHistory(t, rec.AttemptID, &caller, description)
}

// WorkerBytesMax bounds a worker's name.
const WorkerBytesMax = 128

// TraceID is a W3C trace ID. The zero value means that there is none.
type TraceID [16]byte

// Caller identifies the sender of a claim. Any field may be empty.
type Caller struct {
	KeyID   string
	Worker  string
	TraceID TraceID
}
