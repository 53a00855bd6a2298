package arrival

import (
	"encoding/binary"
	"strconv"
	"strings"
)

// Events derives the ID, digest and result of each of a stream's events from the event's number.
type Events struct {
	prefix    string
	pad       string
	seed      uint64
	digestLen int
	resultLen int
}

// numberLen is the number of base-36 digits in an event ID.
const numberLen = 12

// NewEvents returns an Events whose IDs start with prefix and are padded to at least idLen bytes.
func NewEvents(prefix string, seed uint64, idLen, digestLen, resultLen int) *Events {
	return &Events{
		prefix: prefix, pad: strings.Repeat("x", max(0, idLen-len(prefix)-numberLen)),
		seed: seed, digestLen: digestLen, resultLen: resultLen,
	}
}

// ID returns the ID of event n.
func (e *Events) ID(n uint64) string {
	b := make([]byte, 0, len(e.prefix)+numberLen+len(e.pad))
	b = append(b, e.prefix...)
	var digits [16]byte
	number := strconv.AppendUint(digits[:0], n, 36)
	for range numberLen - len(number) {
		b = append(b, '0')
	}
	b = append(b, number...)
	return string(append(b, e.pad...))
}

// Digest returns the digest of event n, or nil if the digest length is 0.
func (e *Events) Digest(n uint64) []byte {
	return seededBytes(e.digestLen, e.seed^n*0x9e3779b97f4a7c15)
}

// Result returns the result that the attempt with this fencing token stores for event n.
func (e *Events) Result(n uint64, fence int64) []byte {
	return seededBytes(e.resultLen, e.seed+n*0xbf58476d1ce4e5b9+uint64(fence)) //nolint:gosec // only used as a seed
}

// seededBytes returns length pseudorandom bytes, generated from seed with splitmix64.
func seededBytes(length int, seed uint64) []byte {
	if length == 0 {
		return nil
	}
	b := make([]byte, (length+7)/8*8)
	for i := 0; i < len(b); i += 8 {
		seed += 0x9e3779b97f4a7c15
		z := (seed ^ seed>>30) * 0xbf58476d1ce4e5b9
		z = (z ^ z>>27) * 0x94d049bb133111eb
		binary.LittleEndian.PutUint64(b[i:], z^z>>31)
	}
	return b[:length]
}
