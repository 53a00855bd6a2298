package claim

import (
	"encoding/binary"
	"math"
	"slices"
	"time"
)

// Progress is what an unfinished record keeps about its earlier grants. The server stores these
// facts, and the SDKs' consumer loop decides what follows from them.
type Progress struct {
	// Crashes counts the consecutive grants whose lease expired without a report from their holder.
	// A gated takeover adds the grant that it replaces, so a first grant stores nothing.
	Crashes uint32
	// Reported is the number of the latest attempt whose end is known, from its holder or an operator.
	Reported uint32
	// At is when the latest failure was reported, or when the latest crashed lease ended.
	At Time
	// NotBefore is when the next run is due. It is Never if the consumer has given the event up.
	NotBefore Time
	// Note is the holder's retry schedule, which is opaque.
	Note []byte
}

// Gate makes a claim conditional on the record's progress.
type Gate struct {
	// CrashesMax is the most crashes that the claim accepts.
	CrashesMax uint32
	// Restart accepts any progress. The grant starts with no crashes and no schedule.
	Restart bool
	// ExpectedAttempt, unless it is 0, limits Restart to the progress that the grant with this number has left.
	ExpectedAttempt uint32
}

func (g *Gate) restarts(rec *Record) bool {
	return g.Restart && (g.ExpectedAttempt == 0 || g.ExpectedAttempt == rec.Attempt)
}

// Standing is an event's progress as a claim sees it. It has durations, because the caller's clock differs.
type Standing struct {
	Crashes uint32
	Attempt uint32        // the number of the record's latest grant
	Age     time.Duration // since Progress.At
	DueIn   time.Duration // 0 if the next run is due, or if GivenUp is set
	GivenUp bool
	Note    []byte
}

// Failed reports whether the latest attempt has ended although the record still has its lease.
func (r *Record) Failed() bool {
	return r.State == InProgress && r.reported()
}

// reported reports whether a save or an operator's retry has ended the latest attempt.
func (r *Record) reported() bool { return DecodeProgress(r.Progress).Reported == r.Attempt }

// ProgressAt returns the stored progress, with the latest grant added if it has crashed.
func (r *Record) ProgressAt(now Time) Progress {
	p := DecodeProgress(r.Progress)
	if p.postdated(now) && p.NotBefore != Never {
		p.NotBefore = 0
	}
	if expired := r.forfeited(now) || r.State == InDoubt; expired && p.Reported != r.Attempt {
		p.Crashes++
		p.At = min(r.LeaseUntil, now)
	}
	return p
}

// postdated reports whether p was written while the clock was ahead, which must not prolong a wait.
func (p *Progress) postdated(now Time) bool { return p.At > now.Add(SkewMax) }

// Standing returns the record's progress relative to now.
func (r *Record) Standing(now Time) Standing {
	p := r.ProgressAt(now)
	s := Standing{Crashes: p.Crashes, Attempt: r.Attempt, GivenUp: p.NotBefore == Never, Note: p.Note}
	switch {
	case p.At == 0:
	case p.postdated(now):
		s.Age = WindowMax
	case s.GivenUp:
		s.Age = max(0, now.Sub(p.At))
	default:
		s.Age, s.DueIn = max(0, now.Sub(p.At)), max(0, p.NotBefore.Sub(now))
	}
	return s
}

// takeOverStep grants the event to another attempt, unless the claim's gate defers it. A one-shot claim
// runs nothing, so it always passes.
func takeOverStep(rec *Record, r *Request, now Time) Step {
	step := swapStep(TakeOver, rec, r)
	if r.Gate == nil || r.Record != nil {
		return step
	}
	if r.Gate.restarts(rec) {
		step.Swap.Progress = nil
		return step
	}
	if s := rec.Standing(now); s.Crashes > r.Gate.CrashesMax || s.DueIn > 0 || s.GivenUp {
		return finalStep(Answer{Decision: Deferred, Standing: new(s), RetryAfter: s.DueIn, ExpiresAt: rec.ExpiresAt})
	}
	p := rec.ProgressAt(now)
	p.NotBefore, p.Reported = 0, 0 // this grant is the run that was due, and it has not ended
	step.Swap.Progress = p.Encode()
	return step
}

// Save is a write of progress by a grant's owner. It reports that the attempt has failed.
type Save struct {
	Key     Key
	Attempt AttemptID
	Fence   Fence
	// Delay is the time until the next run. GiveUp replaces it if there is to be none.
	Delay  time.Duration
	GiveUp bool
	Note   []byte
	// Release means that the attempt had no effect. The same write releases its grant, so that no
	// duplicate gets in before the schedule.
	Release bool
}

// Rule returns the reply to s, or else the swap that applies it. After that swap, call Rule again with the
// record that the store returns. A grant fails only once, so a resent or delayed save undoes nothing.
func (s *Save) Rule(rec *Record, now Time) (Reply, Swap) {
	reply := Reply{Status: OK, State: rec.Effective(now), ExpiresAt: rec.ExpiresAt}
	switch {
	case !rec.Owner(s.Attempt, s.Fence) || !rec.unfinished():
		reply.Status = Stale
		return reply, Swap{}
	case rec.reported():
		return reply, Swap{}
	}
	p := Progress{Reported: rec.Attempt, At: now, NotBefore: now.Add(s.Delay), Note: s.Note}
	if s.GiveUp {
		p.NotBefore = Never
	}
	swap := NewSwap(SaveProgress, rec, nil)
	swap.Progress, swap.Release = p.Encode(), s.Release && rec.State != Released
	return Reply{}, swap
}

func (r *Record) unfinished() bool {
	return r.State == InProgress || r.State == Released || r.State == InDoubt
}

// HoldsBack reports whether the stored progress has crashes or a schedule, which an operator's retry clears.
func (r *Record) HoldsBack() bool {
	p := DecodeProgress(r.Progress)
	return p.Crashes > 0 || p.NotBefore != 0 || len(p.Note) > 0
}

const progressFormat = 1

// Encode returns the stored form, which is nil for the zero value: the format's number, the four numbers as
// unsigned varints, and the note after its length. A reader ignores what follows, so a later release can add to it.
func (p *Progress) Encode() []byte {
	if p.Crashes == 0 && p.Reported == 0 && p.At == 0 && p.NotBefore == 0 && len(p.Note) == 0 {
		return nil
	}
	b := []byte{progressFormat}
	for _, n := range [...]uint64{uint64(p.Crashes), uint64(p.Reported), uint64(p.At), uint64(p.NotBefore), uint64(len(p.Note))} { //nolint:gosec // times are not negative
		b = binary.AppendUvarint(b, n)
	}
	return append(b, p.Note...)
}

// DecodeProgress reads the stored form. Unreadable bytes count as no progress, which blocks no event.
func DecodeProgress(b []byte) Progress {
	if len(b) == 0 || b[0] != progressFormat {
		return Progress{}
	}
	b = b[1:]
	var fields [5]uint64
	for i, limit := range [...]uint64{math.MaxUint32, math.MaxUint32, math.MaxInt64, math.MaxInt64, math.MaxInt64} {
		value, size := binary.Uvarint(b)
		if size <= 0 || value > limit {
			return Progress{}
		}
		fields[i], b = value, b[size:]
	}
	if fields[4] > uint64(len(b)) {
		return Progress{}
	}
	p := Progress{Crashes: uint32(fields[0]), Reported: uint32(fields[1]), At: Time(fields[2]), NotBefore: Time(fields[3])} //nolint:gosec // checked above
	if fields[4] > 0 {
		p.Note = slices.Clip(b[:fields[4]])
	}
	return p
}
