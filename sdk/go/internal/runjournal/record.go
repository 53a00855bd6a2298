package runjournal

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
)

// The journal writes a "begun" record when an unprotected run starts, an "ended" record with its
// completion, and a "forget" record to remove runs that need no further reconciling. A record is a
// kind byte followed by varints and length-prefixed fields:
//
//	begun   1 | ID | seconds | nanoseconds | consumer | event | attempt | digests
//	ended   2 | ID | outcome | omitted | body | content type | SHA-256 | metadata
//	forget  3 | IDs
//
// The journal assigns ascending run IDs and never reuses one that is still in the log.
const (
	kindBegun  = 1
	kindEnded  = 2
	kindForget = 3
)

// Field limits, which follow the API's.
const (
	consumerBytesMax = 128 * utf8.UTFMax
	eventBytesMax    = 512
	attemptBytesMax  = 64
	digestsMax       = 8
	schemeBytesMax   = 64 * utf8.UTFMax
	valueBytesMax    = 64
	bodyBytesMax     = 512 << 10
	typeBytesMax     = 255 * utf8.UTFMax
	metadataMax      = 16
	metadataBytesMax = 4 << 10
	// forgetMax bounds the IDs in one forget record.
	forgetMax = 4096
	// Lowering these two limits would make existing logs unreadable.
	batchBytesMax   = 1 << 20
	batchRecordsMax = 4096
)

// omittedTooLarge is the API's enum value RESULT_OMITTED_TOO_LARGE.
const omittedTooLarge = 1

// validate rejects a run that exceeds a limit, because it could not be read back.
func (r *Run) validate() error {
	within := func(s string, limit int) bool { return s != "" && len(s) <= limit }
	ok := within(r.Consumer, consumerBytesMax) && within(r.EventID, eventBytesMax) &&
		within(r.AttemptID, attemptBytesMax) && len(r.Digests) <= digestsMax
	for _, d := range r.Digests {
		ok = ok && within(d.Scheme, schemeBytesMax) && len(d.Value) <= valueBytesMax
	}
	if !ok {
		return fmt.Errorf("%w: a consumer, event ID, attempt ID or digest exceeds its limit", ErrInvalid)
	}
	return nil
}

func (r *Run) clone() Run {
	out := *r
	out.Digests = slices.Clone(r.Digests)
	for i := range out.Digests {
		out.Digests[i].Value = cloneOrNil(out.Digests[i].Value)
	}
	return out
}

// truncate returns a reduced copy of c and its "ended" record. Level 0 keeps everything, level 1
// drops the body, and level 2 also drops the content type and metadata. ok reports whether the copy
// is within the field limits. At level 2 it always is, and the record fits in the space reserved
// when the run began (endReserveBytes).
func (c *Completion) truncate(id uint64, level int) (kept Completion, rec []byte, ok bool) {
	kept = *c
	if level > 0 {
		kept.Body = nil
		if len(c.Body) > 0 || c.Omitted == 0 {
			sum := sha256.Sum256(c.Body)
			kept.Omitted, kept.SHA256 = omittedTooLarge, sum[:]
		}
	}
	if level > 1 {
		kept.ContentType, kept.Metadata, kept.SHA256 = "", nil, kept.SHA256[:min(len(kept.SHA256), sha256.Size)]
	}
	if !kept.withinLimits() {
		return kept, nil, false
	}
	kept.Body, kept.SHA256, kept.Metadata = cloneOrNil(kept.Body), cloneOrNil(kept.SHA256), maps.Clone(kept.Metadata)
	return kept, appendEnded(nil, id, &kept), true
}

const truncationLevels = 3

func (c *Completion) withinLimits() bool {
	n := 0
	for k, v := range c.Metadata {
		n += len(k) + len(v)
	}
	return len(c.Body) <= bodyBytesMax && len(c.ContentType) <= typeBytesMax && len(c.SHA256) <= sha256.Size &&
		len(c.Metadata) <= metadataMax && n <= metadataBytesMax
}

func appendBegun(b []byte, id uint64, r *Run) []byte {
	b = binary.AppendUvarint(append(b, kindBegun), id)
	b = binary.AppendVarint(b, r.At.Unix())
	b = binary.AppendUvarint(b, uint64(r.At.Nanosecond())) //nolint:gosec // below 1e9
	b = filelog.AppendText(b, r.Consumer)
	b = filelog.AppendText(b, r.EventID)
	b = filelog.AppendText(b, r.AttemptID)
	b = binary.AppendUvarint(b, uint64(len(r.Digests)))
	for _, d := range r.Digests {
		b = filelog.AppendText(b, d.Scheme)
		b = filelog.AppendText(b, string(d.Value))
	}
	return b
}

func appendEnded(b []byte, id uint64, c *Completion) []byte {
	b = binary.AppendUvarint(append(b, kindEnded), id)
	b = binary.AppendVarint(b, int64(c.Outcome))
	b = binary.AppendVarint(b, int64(c.Omitted))
	b = append(binary.AppendUvarint(b, uint64(len(c.Body))), c.Body...)
	b = filelog.AppendText(b, c.ContentType)
	b = filelog.AppendText(b, string(c.SHA256))
	b = binary.AppendUvarint(b, uint64(len(c.Metadata)))
	for _, k := range slices.Sorted(maps.Keys(c.Metadata)) {
		b = filelog.AppendText(b, k)
		b = filelog.AppendText(b, c.Metadata[k])
	}
	return b
}

func appendForget(b []byte, ids []uint64) []byte {
	b = binary.AppendUvarint(append(b, kindForget), uint64(len(ids)))
	for _, id := range ids {
		b = binary.AppendUvarint(b, id)
	}
	return b
}

// readRun decodes the fields after the ID of a begun record.
func readRun(f *filelog.Fields) (r Run) {
	seconds := f.Number()
	r.At = time.Unix(seconds, int64(f.Length(int(time.Second)))).UTC()
	r.Consumer = string(f.Text(consumerBytesMax))
	r.EventID = string(f.Text(eventBytesMax))
	r.AttemptID = string(f.Text(attemptBytesMax))
	for range f.Length(digestsMax) {
		r.Digests = append(r.Digests, Digest{Scheme: string(f.Text(schemeBytesMax)), Value: cloneOrNil(f.Text(valueBytesMax))})
	}
	return r
}

// readCompletion decodes the fields after the ID of an ended record.
func readCompletion(f *filelog.Fields) *Completion {
	c := &Completion{Outcome: int32(f.Number()), Omitted: int32(f.Number())} //nolint:gosec // written from int32 values
	c.Body = cloneOrNil(f.Text(bodyBytesMax))
	c.ContentType = string(f.Text(typeBytesMax))
	c.SHA256 = cloneOrNil(f.Text(sha256.Size))
	for range f.Length(metadataMax) {
		if c.Metadata == nil {
			c.Metadata = map[string]string{}
		}
		k := string(f.Text(metadataBytesMax))
		c.Metadata[k] = string(f.Text(metadataBytesMax))
	}
	return c
}

// cloneOrNil returns nil for an empty slice, so that a value read back from the log equals the one
// that was kept in memory.
func cloneOrNil(b []byte) []byte { return append([]byte(nil), b...) }
