package deliveries

import (
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// The delivery log counts the claims of each event by decision, so that operators can see
// duplicates, rejections and takeovers. It is stored apart from the event's claim record. A
// periodic cleanup removes the log entries once that record has expired.

const (
	// Cleanup rereads an event's record when it is expected to expire, but waits at least
	// recheckMin and at most recheckMax. The maximum catches records that expire early because the
	// retention was shortened.
	recheckMin = time.Minute
	recheckMax = 24 * time.Hour
	// callMax exceeds the duration of any call. The log timestamps a claim when its call starts, so
	// the record that the claim saw may have been created up to callMax after that timestamp.
	callMax = time.Minute
	// fencesMax is how many fencing tokens an event remembers, so that a resent takeover is not
	// counted twice.
	fencesMax = 8
)

// Entry counts the claims for one event and consumer that got one decision.
// The decision Granted counts takeovers after an expired lease.
type Entry struct {
	Consumer    string
	Decision    claim.Decision
	Count       int64
	Observed    int64 // how many of Count came from clients in observe mode
	First, Last claim.Time
	Caller      claim.Caller // from the latest claim
	EventTime   claim.Time   // from the latest claim
}

// class separates problems, such as a digest mismatch, from routine redeliveries. The log limits
// the size of each class separately, so that no amount of duplicates displaces a problem.
type class uint8

const (
	problem class = iota
	routine
	classes
)

func classOf(d claim.Decision) class {
	if d == claim.Duplicate || d == claim.HeldByOther {
		return routine
	}
	return problem
}

// eventKey names one event of one consumer within a tenant.
type eventKey struct{ eventID, consumer string }

// delta is an entry that is not stored yet.
type delta struct {
	Entry
	eventID string
	fence   claim.Fence // set only for a takeover
	// expires is the record's expiry if the claim.Answer includes it, and otherwise First plus
	// callMax. A TooOld claim has no record, so expires is then the entry's own expiry.
	expires claim.Time
}

func (d *delta) key() eventKey { return eventKey{d.eventID, d.Consumer} }

// needsRecord reports whether the delta cannot be stored without reading its record.
func (d *delta) needsRecord(now claim.Time) bool {
	return d.Decision != claim.TooOld && (now >= d.expires || !reportsExpiry(d.Decision))
}

// reportsExpiry reports whether a claim.Answer with decision d includes the record's expiry.
func reportsExpiry(d claim.Decision) bool { return d == claim.Granted || classOf(d) == routine }

// event is the stored state of an eventKey. Its zero value has no entries.
type event struct {
	entries       []Entry       // at most one for each decision
	fences        []claim.Fence // fencing tokens of the latest takeovers
	recordExpires claim.Time    // earliest possible expiry of the claim record; 0 if no entry refers to a record
	tooOldExpires claim.Time    // 0 without a TooOld entry
	due           claim.Time    // when cleanup visits the event
}

// isSameRecord reports whether the record that a logged claim saw is still stored and unexpired. It
// may instead have expired and been replaced by a new record with the same event ID. The parameter
// seen is the claim's time by this server's clock, and expires is the record's expiry as known
// then.
//
// If an operator made Warifu forget the event and it was claimed again, the record counts as the
// same, because it keeps its history.
func isSameRecord(found *storage.Found, seen, expires, now claim.Time) bool {
	r := &found.Record
	if r.State == claim.Absent || r.Expired(found.Now) {
		return false
	}
	// The record that the claim saw must have been created before its own expiry, and before the
	// claim's call ended. Records are dated in store time (found.Now), so the call's end is shifted
	// by however far that is ahead of this server's clock (now).
	startedBy := min(expires, seen.Add(callMax+max(0, found.Now.Sub(now))))
	if r.ClaimedAt < startedBy {
		return true
	}
	t := r.Timeline(found.Now)
	return t.Entries[0].At < startedBy || (t.Truncated && r.ClaimedAt < expires)
}

// earliestExpiry returns a lower bound on the expiry of an unexpired record.
func earliestExpiry(found *storage.Found) claim.Time {
	r := &found.Record
	if r.Effective(found.Now) == claim.InDoubt {
		// Once an operator resolves the record, it is kept for at least another redelivery window.
		return max(r.ExpiresAt, found.Now.Add(r.Policy.Window))
	}
	return r.ExpiresAt
}

// prune removes the entries that have expired. found is nil if the record was not read.
func (e *event) prune(found *storage.Found, now claim.Time) {
	if now >= e.tooOldExpires {
		e.tooOldExpires = 0
		e.entries = slices.DeleteFunc(e.entries, func(x Entry) bool { return x.Decision == claim.TooOld })
	}
	if found == nil {
		return
	}
	var seen claim.Time
	for i := range e.entries {
		if e.entries[i].Decision != claim.TooOld {
			seen = max(seen, e.entries[i].Last)
		}
	}
	if seen != 0 && isSameRecord(found, seen, e.recordExpires, now) {
		e.recordExpires = earliestExpiry(found)
		return
	}
	e.recordExpires, e.fences = 0, nil
	e.entries = slices.DeleteFunc(e.entries, func(x Entry) bool { return x.Decision != claim.TooOld })
}

// add merges a delta into the event, unless the delta has expired. Call prune first.
func (e *event) add(d *delta, found *storage.Found, now claim.Time) {
	known := claim.Never
	if reportsExpiry(d.Decision) {
		known = d.expires
	}
	switch {
	case d.Decision == claim.TooOld && now >= d.expires, slices.Contains(e.fences, d.fence):
		return
	case d.Decision == claim.TooOld:
		e.tooOldExpires = max(e.tooOldExpires, d.expires)
	case found == nil:
		e.recordExpires = max(e.recordExpires, d.expires)
	case isSameRecord(found, d.Last, known, now):
		e.recordExpires = earliestExpiry(found)
	default:
		return
	}
	if d.Decision == claim.Granted {
		e.fences = append(e.fences[max(0, len(e.fences)+1-fencesMax):], d.fence)
	}
	i := slices.IndexFunc(e.entries, func(x Entry) bool { return x.Decision == d.Decision })
	if i < 0 {
		e.entries = append(e.entries, d.Entry)
		return
	}
	x := &e.entries[i]
	x.Count += d.Count
	x.Observed += d.Observed
	x.First = min(x.First, d.First)
	if d.Last >= x.Last {
		x.Last, x.Caller, x.EventTime = d.Last, d.Caller, d.EventTime
	}
}

// schedule sets the time of the event's next cleanup. It does not postpone a cleanup that is still
// in the future, because events are indexed by cleanup time and a change costs an index write.
func (e *event) schedule(now claim.Time) {
	due := now.Add(recheckMax)
	for _, expires := range []claim.Time{e.recordExpires, e.tooOldExpires} {
		if expires != 0 {
			due = min(due, max(expires, now.Add(recheckMin)))
		}
	}
	if e.due <= now || due < e.due {
		e.due = due
	}
}

// rank returns the most severe class among the event's entries, and the time of the latest claim in
// that class.
func (e *event) rank() (class, claim.Time) {
	var last [classes]claim.Time
	c := routine
	for i := range e.entries {
		of := classOf(e.entries[i].Decision)
		c, last[of] = min(c, of), max(last[of], e.entries[i].Last)
	}
	return c, last[c]
}
