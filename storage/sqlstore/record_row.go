package sqlstore

import (
	"crypto/sha256"
	"time"

	"github.com/warifu/warifu/internal/claimrow"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// What NULL stands for in claim_records. The statements have the same values. They are part of the
// schema, and must not follow changes of the default policy.
const (
	usualVersion        = 2 // claimed, then completed
	usualWindow         = 24 * time.Hour
	usualHoldMax        = 24 * time.Hour
	usualResultBytesMax = 256 << 10
)

// orUsual reads the next column, or returns the usual value for NULL.
func orUsual[T any](r *row, read func() T, usual T) T {
	if r.next < len(r.values) && r.values[r.next] == nil {
		r.next++
		return usual
	}
	return read()
}

func (r *row) key() claim.Key {
	k, ok := claimrow.ParseKey(r.value())
	r.bad = r.bad || !ok
	return k
}

func (r *row) digests() []claim.Digest {
	ds, ok := claimrow.ParseDigests(r.value())
	r.bad = r.bad || !ok
	return ds
}

// record reads a record's columns in the order of queries/get.sql. It returns the size of the
// result's body or of the step results that are stored out of line, and otherwise 0.
func (r *row) record(rec *claim.Record) (outOfLine int64) {
	spilled := r.grant(rec)
	outcome, info, body := claim.Outcome(r.int2()), r.value(), r.value()
	if rec.State != claim.Completed {
		if rec.StepResults = codec.Clone(body); rec.State == claim.Forgotten {
			return 0
		}
		return spilled
	}
	c := &claim.Completion{Outcome: outcome, Body: codec.Clone(body)}
	outOfLine, summed, ok := claimrow.ParseInfo(c, info)
	if !summed {
		c.Sum, ok = sha256.Sum256(body), ok && body != nil
	}
	rec.Completion, r.bad = c, r.bad || !ok
	return outOfLine
}

// grant reads the record columns that precede the completion. It returns the column spilled.
func (r *row) grant(rec *claim.Record) (spilled int64) {
	rec.State, rec.Version = claim.State(r.int2()), orUsual(r, r.int8, usualVersion)
	codec.SetTakeover(rec, uint8(r.int2()))
	rec.Attempt = uint32(orUsual(r, r.int8, 1))
	rec.AttemptID, rec.Fence = r.uuid(), claim.Fence(r.int8())
	rec.Digests = r.digests()
	rec.EventTime = r.time()
	rec.ClaimedAt = orUsual(r, r.time, claim.Time(rec.Fence))
	rec.GrantedAt, rec.LeaseUntil = orUsual(r, r.time, rec.ClaimedAt), r.time()
	rec.HoldUntil, rec.ExpiresAt, rec.EndedAt = orUsual(r, r.time, claim.Never), r.time(), r.time()
	p := &rec.Policy
	p.Hold, p.AttemptsMax = r.bool(), uint32(r.int8())
	p.Window = orUsual(r, r.interval, usualWindow)
	p.Retention, p.HoldMax = orUsual(r, r.interval, 2*p.Window), orUsual(r, r.interval, usualHoldMax)
	p.ResultBytesMax = int32(orUsual(r, r.int8, usualResultBytesMax))
	rec.History, rec.Progress = r.bytes(), r.bytes()
	setStepState(rec, r.int2())
	rec.Steps = r.bytes()
	if rec.HoldUntil == claim.Never {
		rec.HoldUntil = rec.ClaimedAt.Add(p.HoldMax)
	}
	return r.int8()
}
