package deliveries

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// The row keys of a tenant's delivery log, which counts each event's claims by decision. Below, a
// name is an event ID, NUL and a consumer, and a time is 8 bytes, big-endian. A problem is a
// MISMATCH, TOO_OLD, IN_DOUBT or takeover. Every value starts with the format version.
//
//	dh              the header row (head), which every write must compare-and-set
//	de name         an event's counts
//	dp time name    index of the events with problems, by their latest problem
//	dr time name    index of the other events, by their latest claim
//	dx time name    index of all events, by when to check them for expiry
const (
	headKey     = "dh"
	eventPrefix = "de"
	duePrefix   = "dx"

	formatVersion = 1
)

var classPrefix = [classes]string{problem: "dp", routine: "dr"}

func (k eventKey) name() string { return k.eventID + "\x00" + k.consumer }

func (k eventKey) row() string { return eventPrefix + k.name() }

func indexKey(prefix string, t claim.Time, k eventKey) string {
	return string(binary.BigEndian.AppendUint64([]byte(prefix), uint64(max(t, 0)))) + k.name()
}

// indexEnd is larger than every key of an index, because times are not negative.
func indexEnd(prefix string) string { return prefix + "\x80" }

func parseIndexKey(key string) (claim.Time, eventKey) {
	const timeStart, nameStart = 2, 10
	if len(key) < nameStart {
		return 0, eventKey{}
	}
	eventID, consumer, _ := strings.Cut(key[nameStart:], "\x00")
	t := binary.BigEndian.Uint64([]byte(key[timeStart:nameStart]))
	return claim.Time(t), eventKey{eventID, consumer} //nolint:gosec // indexKey wrote it from an int64
}

func (e *event) indexKeys(k eventKey) []string {
	if len(e.entries) == 0 {
		return nil
	}
	c, last := e.rank()
	return []string{indexKey(classPrefix[c], last, k), indexKey(duePrefix, e.due, k)}
}

func appendInts[T ~int | ~int64](b []byte, values ...T) []byte {
	for _, v := range values {
		b = binary.AppendVarint(b, int64(v))
	}
	return b
}

func (e *event) encode() []byte {
	b := append(make([]byte, 0, 128), formatVersion)
	b = appendInts(b, e.recordExpires, e.tooOldExpires, e.due)
	b = appendInts(b, len(e.fences), len(e.entries))
	b = appendInts(b, e.fences...)
	for i := range e.entries {
		x := &e.entries[i]
		b = appendInts(append(b, byte(x.Decision)), x.Count)
		b = appendInts(b, x.First, x.Last, x.EventTime)
		b = codec.AppendBytes(b, x.Caller.KeyID)
		b = codec.AppendBytes(b, x.Caller.Worker)
		b = codec.AppendBytes(b, x.encodeTail())
	}
	return b
}

// encodeTail returns an entry's last field: the trace ID, and then the observed count if there is one.
// The stored format fixes the number of fields, so the count has none of its own.
func (x *Entry) encodeTail() []byte {
	switch {
	case x.Observed > 0:
		return binary.AppendVarint(slices.Clone(x.Caller.TraceID[:]), x.Observed)
	case x.Caller.TraceID == (claim.TraceID{}):
		return nil
	}
	return x.Caller.TraceID[:]
}

// decodeEvent returns an empty event and false for a value that it cannot read.
func decodeEvent(consumer string, value []byte) (event, bool) {
	r := codec.NewReader(value)
	if r.Uvarint() != formatVersion {
		return event{}, false
	}
	e := event{recordExpires: claim.Time(r.Varint()), tooOldExpires: claim.Time(r.Varint()), due: claim.Time(r.Varint())}
	fences, entries := r.Varint(), r.Varint()
	for range min(fences, fencesMax) {
		e.fences = append(e.fences, claim.Fence(r.Varint()))
	}
	for range entries {
		decision := r.Fixed(1)
		if decision == nil {
			return event{}, false
		}
		x := Entry{
			Consumer: consumer, Decision: claim.Decision(decision[0]), Count: r.Varint(),
			First: claim.Time(r.Varint()), Last: claim.Time(r.Varint()), EventTime: claim.Time(r.Varint()),
			Caller: claim.Caller{KeyID: string(r.Bytes()), Worker: string(r.Bytes())},
		}
		tail := r.Bytes()
		x.Observed, _ = binary.Varint(tail[copy(x.Caller.TraceID[:], tail):])
		e.entries = append(e.entries, x)
	}
	if !r.Done() {
		return event{}, false
	}
	return e, true
}

// writersMax bounds the servers whose last write the head remembers.
const writersMax = 64

// head is a tenant's header row. Every write updates it with a compare-and-set.
type head struct {
	revision     int64          // grows with every write
	events       [classes]int64 // the number of rows in the dp and dr indexes
	droppedUntil claim.Time     // counts up to this time may be incomplete
	writers      []writer       // oldest write first
}

// writer holds the head's revision when a server last added counts. After a write with an unknown
// outcome, the server checks this revision to learn whether the write was applied.
type writer struct{ id, revision int64 }

// recordWriter notes that the given server adds counts in the current revision.
func (h *head) recordWriter(id int64) {
	h.writers = slices.DeleteFunc(h.writers, func(w writer) bool { return w.id == id })
	h.writers = append(h.writers[max(0, len(h.writers)+1-writersMax):], writer{id, h.revision})
}

// wroteSince reports whether the given server has added counts at or after the revision. h.writers
// keeps only the latest writersMax servers. If such a write may already have dropped off that list,
// the second result is false.
func (h *head) wroteSince(id, revision int64) (wrote, known bool) {
	for _, w := range h.writers {
		if w.id == id {
			return w.revision >= revision, true
		}
	}
	return false, len(h.writers) < writersMax || h.writers[0].revision <= revision
}

func (h *head) encode() []byte {
	b := appendInts([]byte{formatVersion}, h.revision, h.events[problem], h.events[routine], int64(h.droppedUntil), int64(len(h.writers)))
	for _, w := range h.writers {
		b = appendInts(b, w.id, w.revision)
	}
	return b
}

func decodeHead(value []byte) (head, error) {
	if value == nil {
		return head{}, nil
	}
	r := codec.NewReader(value)
	version := r.Uvarint()
	h := head{revision: r.Varint(), events: [classes]int64{r.Varint(), r.Varint()}, droppedUntil: claim.Time(r.Varint())}
	for range min(r.Varint(), writersMax) {
		h.writers = append(h.writers, writer{r.Varint(), r.Varint()})
	}
	if version != formatVersion || !r.Done() {
		return head{}, fmt.Errorf("read the delivery log's head (format %d): %w", version, storage.ErrDamaged)
	}
	return h, nil
}
