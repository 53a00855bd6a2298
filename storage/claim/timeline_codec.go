package claim

import (
	"encoding/binary"
	"slices"
	"strings"
)

// Record.History stores an event's timeline, with an entry for each earlier attempt and each
// operator action. The record itself describes the latest attempt, so the history stores only that
// attempt's caller. A change that 0.2.0 cannot read requires a new version:
//
//	version, flags, checksum of the latest attempt ID (4 bytes), its caller, entries...
//
// A record stored before 0.2.0 may have a grant that its history lacks. A checksum mismatch
// reveals this, and means that the stored caller belongs to an earlier attempt.
//
// A caller is three length-prefixed fields: key ID, worker and trace ID. The record's Description,
// if any, follows the 16 bytes of the latest caller's trace ID, inside that field.
const historyVersion = 1

const (
	flagTruncated = 1 << iota
	flagPartial
)

// With these limits, HistoryBytesMax always has room for the first attempt, the latest attempt and
// the two operator actions that can follow it.
const (
	actorBytesMax  = 256
	reasonBytesMax = 1024
	keyIDBytesMax  = 128
)

// storedVerbs maps the number stored with an entry to its operator action (verb). NoSwap means that
// the entry is an attempt.
var storedVerbs = [...]SwapKind{NoSwap, ResolveComplete, ResolveRetry, Forget}

// AppendHistory appends the history of the record that the request would insert.
// It appends nothing if the request has neither a caller nor a description.
func (r *Request) AppendHistory(dst []byte) []byte {
	if r.anonymous() {
		return dst
	}
	const fixedBytes = 12 + len(TraceID{})
	dst = slices.Grow(dst, fixedBytes+len(r.Caller.KeyID)+len(r.Caller.Worker))
	return appendHead(dst, 0, r.Attempt, &r.Caller, r.Description)
}

func (r *Request) anonymous() bool { return r.Caller == Caller{} && r.Description == Description{} }

// encodeHistory encodes a timeline. If it is too long, the oldest entries after the first attempt
// are dropped.
func encodeHistory(t Timeline, latest AttemptID, caller *Caller, d Description) []byte {
	for {
		var flags byte
		if t.Truncated {
			flags |= flagTruncated
		}
		if t.Partial {
			flags |= flagPartial
		}
		b := appendHead(nil, flags, latest, caller, d)
		for i := range t.Entries {
			b = appendEntry(b, &t.Entries[i])
		}
		// Leave space for the latest attempt, whose entry Record.Timeline adds when decoding.
		if len(b) <= HistoryBytesMax && len(t.Entries) < TimelineEntriesMax {
			return b
		}
		t.Entries, t.Truncated = slices.Delete(t.Entries, 1, 2), true
	}
}

func appendHead(b []byte, flags byte, latest AttemptID, caller *Caller, d Description) []byte {
	b = binary.BigEndian.AppendUint32(append(b, historyVersion, flags), latest.checksum())
	return appendCaller(b, caller, d)
}

func (a AttemptID) checksum() uint32 {
	folded := binary.BigEndian.Uint64(a[:8])*0x9e3779b97f4a7c15 + binary.BigEndian.Uint64(a[8:])
	return uint32(folded>>32 ^ folded) //nolint:gosec // truncation is intended
}

func appendCaller(b []byte, c *Caller, d Description) []byte {
	b = appendText(appendText(b, clip(c.KeyID, keyIDBytesMax)), clip(c.Worker, WorkerBytesMax))
	if d != (Description{}) {
		field := make([]byte, 0, len(c.TraceID)+2*(binary.MaxVarintLen16+DescriptionBytesMax))
		field = append(field, c.TraceID[:]...)
		field = appendText(appendText(field, DescriptionText(d.Operation)), DescriptionText(d.Reference))
		return append(binary.AppendUvarint(b, uint64(len(field))), field...)
	}
	if c.TraceID == (TraceID{}) {
		return append(b, 0)
	}
	return append(append(b, byte(len(TraceID{}))), c.TraceID[:]...)
}

func appendEntry(b []byte, e *Entry) []byte {
	b = binary.AppendVarint(b, int64(slices.Index(storedVerbs[:], e.Verb)))
	b = binary.AppendVarint(binary.AppendVarint(b, int64(e.At)), int64(e.Fence))
	if e.Verb != NoSwap {
		return appendText(appendText(b, e.Actor), e.Reason)
	}
	for _, n := range [...]int64{int64(e.Attempt), int64(e.Status), int64(e.EndedAt)} {
		b = binary.AppendVarint(b, n)
	}
	return appendCaller(append(b, e.AttemptID[:]...), &e.Caller, Description{})
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// clip shortens s to at most n bytes without splitting a character.
func clip(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return strings.ToValidUTF8(s[:n], "")
}

// decodeHistory returns the stored entries and the latest attempt's caller. For a missing or
// unreadable history it returns an empty timeline marked Partial, so that a bad history cannot fail
// a claim.
func decodeHistory(r *Record) (Timeline, Caller) {
	d := historyReader{rest: r.History}
	head := d.head()
	t := Timeline{Truncated: head.flags&flagTruncated != 0, Partial: head.flags&flagPartial != 0}
	caller := d.caller()
	for len(d.rest) > 0 {
		t.Entries = append(t.Entries, d.entry())
	}
	if d.bad {
		return Timeline{Partial: true}, Caller{}
	}
	if head.checksum != r.AttemptID.checksum() {
		// The history lacks the latest grant. That grant may have replaced an expired
		// record and kept its history, so drop the entries from before this record's first claim.
		t.Entries = slices.DeleteFunc(t.Entries, func(e Entry) bool { return e.At < r.ClaimedAt })
		t.Partial, caller = true, Caller{}
	}
	return t, caller
}

// historyReader returns zero values after the first error.
type historyReader struct {
	rest []byte
	bad  bool
}

func (r *historyReader) fail() { r.rest, r.bad = nil, true }

func (r *historyReader) bytes(n uint64) []byte {
	if n > uint64(len(r.rest)) {
		r.fail()
		return nil
	}
	b := r.rest[:n]
	r.rest = r.rest[n:]
	return b
}

func (r *historyReader) varint() int64 {
	v, n := binary.Varint(r.rest)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *historyReader) field() []byte {
	size, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.fail()
		return nil
	}
	r.rest = r.rest[n:]
	return r.bytes(size)
}

func (r *historyReader) text() string { return string(r.field()) }

type historyHead struct {
	flags    byte
	checksum uint32
}

func (r *historyReader) head() historyHead {
	tooLong := len(r.rest) > HistoryBytesMax
	b := r.bytes(6)
	if r.bad || tooLong || b[0] != historyVersion {
		r.fail()
		return historyHead{}
	}
	return historyHead{flags: b[1], checksum: binary.BigEndian.Uint32(b[2:])}
}

// description reads a caller, and returns only the description that follows its trace ID.
func (r *historyReader) description() Description {
	r.field() // key ID
	r.field() // worker
	trace := historyReader{rest: r.field()}
	trace.bytes(uint64(len(TraceID{})))
	return Description{Operation: trace.text(), Reference: trace.text()}
}

func (r *historyReader) caller() Caller {
	c := Caller{KeyID: r.text(), Worker: r.text()}
	copy(c.TraceID[:], r.field())
	return c
}

func (r *historyReader) entry() Entry {
	kind := r.varint()
	if kind < 0 || kind >= int64(len(storedVerbs)) {
		r.fail()
		return Entry{}
	}
	e := Entry{Verb: storedVerbs[kind], At: Time(r.varint()), Fence: Fence(r.varint())}
	if e.Verb != NoSwap {
		e.Actor, e.Reason = r.text(), r.text()
		return e
	}
	e.Attempt, e.Status = uint32(r.varint()), AttemptStatus(r.varint()) //nolint:gosec // written from these types
	e.EndedAt = Time(r.varint())
	copy(e.AttemptID[:], r.bytes(uint64(len(e.AttemptID))))
	if e.Caller = r.caller(); e.Status > StatusFailed {
		r.fail()
	}
	return e
}
