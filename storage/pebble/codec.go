package pebble

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// recordFormat is the first byte of every stored record. An unknown format is rejected.
const recordFormat = 1

var errBadRecord = errors.New("a stored record cannot be decoded")

// Bits of the flags field, which is a record's second byte.
const (
	flagHold = 1 << iota
	flagCompletion
	flagBodySeparate // the result body is stored under a separate key
	flagHistory      // the record includes a history of attempts
	flagProgress     // the record includes progress; only format 4 stores have it
	flagSteps        // likewise for steps and their results
)

// stepStateShift places a record's StepState in the two remaining bits of its flags.
const stepStateShift = 6

// stateFlags returns the flags that a record's effective state depends on.
func stateFlags(r *claim.Record) byte {
	flags := byte(r.StepState) << stepStateShift
	if r.Policy.Hold {
		flags |= flagHold
	}
	return flags
}

func setStateFlags(r *claim.Record, flags byte) {
	r.Policy.Hold, r.StepState = flags&flagHold != 0, claim.StepState(flags>>stepStateShift)
}

// stateOffset locates a record's state, so that it can be read without decoding.
const stateOffset = 2

// appendRecord encodes r without its key. With separateBody, it also omits the result body. Most
// times are encoded relative to ClaimedAt, which keeps the varints short.
func appendRecord(dst []byte, r *claim.Record, separateBody bool) []byte {
	flags := stateFlags(r)
	if r.Completion != nil {
		flags |= flagCompletion
	}
	if separateBody {
		flags |= flagBodySeparate
	}
	if len(r.History) > 0 {
		flags |= flagHistory
	}
	if len(r.Progress) > 0 {
		flags |= flagProgress
	}
	if len(r.Steps) > 0 {
		flags |= flagSteps
	}
	dst = append(dst, recordFormat, flags, byte(r.State), codec.Takeover(r))
	dst = append(dst, r.AttemptID[:]...)
	dst = binary.AppendVarint(dst, r.Version)
	dst = binary.AppendUvarint(dst, uint64(r.Attempt))
	dst = appendTimes(dst, r)
	dst = appendPolicy(dst, &r.Policy)
	dst = codec.AppendDigests(dst, r.Digests)
	if len(r.History) > 0 {
		dst = codec.AppendBytes(dst, r.History)
	}
	if len(r.Progress) > 0 {
		dst = codec.AppendBytes(dst, r.Progress)
	}
	if len(r.Steps) > 0 {
		dst = codec.AppendBytes(codec.AppendBytes(dst, r.Steps), r.StepResults)
	}
	if r.Completion != nil {
		dst = appendCompletion(dst, r.Completion, separateBody)
	}
	return dst
}

func appendTimes(dst []byte, r *claim.Record) []byte {
	base := r.ClaimedAt
	dst = binary.AppendVarint(dst, int64(base))
	dst = binary.AppendVarint(dst, int64(r.Fence)-int64(base))
	for _, t := range [...]claim.Time{r.GrantedAt, r.LeaseUntil, r.HoldUntil, r.ExpiresAt} {
		dst = binary.AppendVarint(dst, int64(t-base))
	}
	dst = binary.AppendVarint(dst, int64(r.EventTime))
	return binary.AppendVarint(dst, int64(r.EndedAt))
}

func appendPolicy(dst []byte, p *claim.Policy) []byte {
	dst = binary.AppendUvarint(dst, uint64(p.AttemptsMax))
	for _, d := range [...]time.Duration{p.Window, p.Retention, p.HoldMax} {
		dst = binary.AppendVarint(dst, int64(d))
	}
	return binary.AppendVarint(dst, int64(p.ResultBytesMax))
}

func appendCompletion(dst []byte, c *claim.Completion, separateBody bool) []byte {
	dst = append(dst, byte(c.Outcome), byte(c.Omitted))
	dst = append(dst, c.Sum[:]...)
	dst = codec.AppendBytes(dst, c.ContentType)
	dst = codec.AppendMetadata(dst, c.Metadata)
	if separateBody {
		return dst
	}
	return codec.AppendBytes(dst, c.Body)
}

// decodeRecord decodes a stored value into r, copying all bytes. If it returns true, the result
// body is stored under a separate key and the caller must load it.
func decodeRecord(r *claim.Record, key claim.Key, value []byte) (separateBody bool, err error) {
	if len(value) < versionOffset || value[0] != recordFormat {
		return false, errBadRecord
	}
	d := decoder{codec.NewReader(value[versionOffset:])}
	flags := value[1]
	r.Key = key
	d.head(r, value)
	r.Digests, r.History, r.Progress, r.Steps, r.StepResults = d.Digests(), nil, nil, nil, nil
	if flags&flagHistory != 0 {
		r.History = codec.Clone(d.Bytes())
	}
	if flags&flagProgress != 0 {
		r.Progress = codec.Clone(d.Bytes())
	}
	if flags&flagSteps != 0 {
		r.Steps, r.StepResults = codec.Clone(d.Bytes()), codec.Clone(d.Bytes())
	}
	if flags&flagCompletion != 0 {
		r.Completion = d.completion(flags&flagBodySeparate != 0)
	}
	if !d.Done() || r.State == claim.Absent || r.State > claim.Forgotten {
		return false, errBadRecord
	}
	return flags&flagBodySeparate != 0, nil
}

// versionOffset locates the version, which is the first variable-length field.
const versionOffset = 20

// isUnfinished reports whether value is a record that is not COMPLETED.
func isUnfinished(value []byte) bool {
	return len(value) > stateOffset && claim.State(value[stateOffset]) != claim.Completed
}

func hasSeparateBody(value []byte) bool { return len(value) > 1 && value[1]&flagBodySeparate != 0 }

// isFirstVersion reports whether the encoded record has not been updated since its insert.
func isFirstVersion(value []byte) bool {
	version, _ := binary.Varint(value[min(versionOffset, len(value)):])
	return version == 1
}

// summarize decodes a record except for its digests, history, progress, steps and completion. It does not allocate.
func summarize(r *claim.Record, value []byte) error {
	if len(value) < versionOffset || value[0] != recordFormat {
		return errBadRecord
	}
	d := decoder{codec.NewReader(value[versionOffset:])}
	d.head(r, value)
	if r.State == claim.Absent || r.State > claim.Forgotten {
		return errBadRecord
	}
	return nil
}

type decoder struct{ codec.Reader }

// head reads everything before the digests.
func (d *decoder) head(r *claim.Record, value []byte) {
	r.State = claim.State(value[stateOffset])
	codec.SetTakeover(r, value[3])
	copy(r.AttemptID[:], value[4:versionOffset])
	r.Version = d.Varint()
	r.Attempt = uint32(d.Uvarint())
	d.times(r)
	d.policy(&r.Policy)
	setStateFlags(r, value[1])
}

func (d *decoder) times(r *claim.Record) {
	base := claim.Time(d.Varint())
	r.ClaimedAt = base
	r.Fence = claim.Fence(d.Varint() + int64(base))
	r.GrantedAt = base + claim.Time(d.Varint())
	r.LeaseUntil = base + claim.Time(d.Varint())
	r.HoldUntil = base + claim.Time(d.Varint())
	r.ExpiresAt = base + claim.Time(d.Varint())
	r.EventTime = claim.Time(d.Varint())
	r.EndedAt = claim.Time(d.Varint())
}

func (d *decoder) policy(p *claim.Policy) {
	p.AttemptsMax = uint32(d.Uvarint())
	p.Window = time.Duration(d.Varint())
	p.Retention = time.Duration(d.Varint())
	p.HoldMax = time.Duration(d.Varint())
	p.ResultBytesMax = int32(d.Varint())
}

func (d *decoder) completion(separateBody bool) *claim.Completion {
	c := &claim.Completion{}
	if head := d.Fixed(2 + len(c.Sum)); head != nil {
		c.Outcome, c.Omitted = claim.Outcome(head[0]), claim.Omission(head[1])
		copy(c.Sum[:], head[2:])
	}
	c.ContentType = string(d.Bytes())
	c.Metadata = d.Metadata()
	if !separateBody {
		c.Body = codec.Clone(d.Bytes())
	}
	return c
}
