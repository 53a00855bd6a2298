package pebble

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/warifu/warifu/storage/claim"
)

// The first byte of a key gives its type. The comments show the rest of the key → the value.
const (
	registryPrefix = 'a' // see registry_encoding.go
	recordPrefix   = 'r' // tenant, consumer, 0, event ID → record
	bodyPrefix     = 'b' // same as the record key → result body larger than inlineBodyMax
	expiryPrefix   = 'x' // expiry bucket, sequence number, part → record keys
	metaPrefix     = 'm' // (empty) → engineMeta; unfinished_index.go and record_count.go define longer keys
)

// inlineBodyMax is the largest result body stored inside its record. Larger bodies are stored under
// a separate key, so that record scans do not read them.
const inlineBodyMax = 4 << 10

var (
	metaKey     = []byte{metaPrefix}
	recordLower = []byte{recordPrefix}
	recordUpper = []byte{recordPrefix + 1}
	expiryLower = []byte{expiryPrefix}
)

var errBadKey = errors.New("a stored key has an unknown format")

// appendRecordKey encodes k. Event IDs are not hashed, so a consumer's records sort by ID and an ID
// prefix is a key range. Keys cannot collide, because a consumer name cannot contain the zero byte
// that terminates it.
func appendRecordKey(dst []byte, k *claim.Key) []byte {
	dst = append(dst, recordPrefix)
	dst = binary.BigEndian.AppendUint64(dst, uint64(k.Tenant))
	dst = append(dst, k.Consumer...)
	dst = append(dst, 0)
	return append(dst, k.EventID...)
}

func parseRecordKey(key []byte) (claim.Key, error) {
	if len(key) < recordKeyPrefixLen {
		return claim.Key{}, errBadKey
	}
	consumer, eventID, ok := bytes.Cut(key[recordKeyPrefixLen:], []byte{0})
	if !ok {
		return claim.Key{}, errBadKey
	}
	tenant := claim.TenantID(binary.BigEndian.Uint64(key[1:]))
	return claim.Key{Tenant: tenant, Consumer: string(consumer), EventID: string(eventID)}, nil
}

func appendBodyKey(dst, recordKey []byte) []byte {
	dst = append(dst, bodyPrefix)
	return append(dst, recordKey[1:]...)
}

// bucketWidth is the length of an expiry bucket, in microseconds. The expiry index lists records by
// the bucket in which they expire. Records that are flushed from memory together share one index
// entry per bucket, which avoids an index key for every claim.
const bucketWidth = 1_000_000

func bucketOf(expires claim.Time) int64 { return int64(expires) / bucketWidth }

const expiryKeyLen = 1 + 8 + 8 + 4

// expiryKey returns the key of an expiry index entry. seq identifies the flush that writes it, by
// the sequence number of its last commit. If the flush needs several entries for one bucket, they
// differ in their part number.
func expiryKey(bucket int64, seq uint64, part uint32) []byte {
	key := make([]byte, 0, expiryKeyLen)
	key = append(key, expiryPrefix)
	key = binary.BigEndian.AppendUint64(key, uint64(bucket))
	key = binary.BigEndian.AppendUint64(key, seq)
	return binary.BigEndian.AppendUint32(key, part)
}

const expiryEntryKeysMax = 1000

// appendToExpiryEntry appends a record key to an entry's value. Keys arrive sorted, so each is
// prefix-compressed against the previous one.
func appendToExpiryEntry(data, last, key []byte) []byte {
	shared := commonPrefix(last, key)
	data = binary.AppendUvarint(data, uint64(shared))
	data = binary.AppendUvarint(data, uint64(len(key)-shared))
	return append(data, key[shared:]...)
}

// eachInExpiryEntry calls fn with each record key of an index entry's data. The
// slice is reused between calls.
func eachInExpiryEntry(data []byte, fn func(key []byte) error) error {
	var key []byte
	for len(data) > 0 {
		shared, n := binary.Uvarint(data)
		if n <= 0 || shared > uint64(len(key)) {
			return errBadKey
		}
		data = data[n:]
		rest, n := binary.Uvarint(data)
		if n <= 0 || rest > uint64(len(data)-n) {
			return errBadKey
		}
		key = append(key[:shared], data[n:n+int(rest)]...)
		data = data[n+int(rest):]
		if err := fn(key); err != nil {
			return err
		}
	}
	return nil
}

func commonPrefix(a, b []byte) int {
	n := min(len(a), len(b))
	for i := range n {
		if a[i] != b[i] {
			return i
		}
	}
	return n
}

// meta is the store state that every commit persists.
type meta struct {
	seq  uint64
	hwm  claim.Time  // high-water mark of store time; only a clock repair lowers it
	ceil claim.Fence // greater than every fencing token issued
}

const metaLen = 24

func (m meta) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, m.seq)
	dst = binary.BigEndian.AppendUint64(dst, uint64(m.hwm))
	return binary.BigEndian.AppendUint64(dst, uint64(m.ceil))
}

func parseMeta(b []byte) (meta, error) {
	if len(b) != metaLen {
		return meta{}, errBadKey
	}
	return meta{
		seq:  binary.BigEndian.Uint64(b),
		hwm:  claim.Time(binary.BigEndian.Uint64(b[8:])),
		ceil: claim.Fence(binary.BigEndian.Uint64(b[16:])),
	}, nil
}

// recordKeyPrefixLen is the length of a record key's prefix and tenant.
const recordKeyPrefixLen = 1 + 8

// successor returns the first key after all keys that begin with prefix.
func successor(prefix []byte) []byte {
	next := slices.Clone(prefix)
	for i := len(next) - 1; i >= 0; i-- {
		if next[i] < 0xff {
			next[i]++
			return next[:i+1]
		}
	}
	return nil
}
