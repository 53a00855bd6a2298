package pebble

import "encoding/binary"

// Kinds of write operation. A commit is a sequence of operations, which the store's own write-ahead
// log and memtables hold in the same encoding. Flushing a memtable converts them to Pebble's
// format.
const (
	opValue       = 1 + iota // put a value other than a record: a result body, or a registry or activity row
	opRecord                 // put a record
	opRecordDue              // put a record that needs a new entry in the expiry index
	opDelete                 // delete one key
	opDeleteRange            // delete the key range [op.key, op.value) from Pebble at flush time; memtables are unaffected
)

const (
	opHeaderLen = 7 // kind (1), key length (2), value length (4)
	opBucketLen = 8 // in record operations, the header is followed by the record's time bucket in the expiry index
)

func hasBucket(kind byte) bool { return kind == opRecord || kind == opRecordDue }

// op is a parsed operation. Its slices alias the parsed buffer.
type op struct {
	kind   byte
	bucket int64
	key    []byte
	value  []byte
	size   int
}

// beginOp appends an operation's header and key. The caller appends the value and then calls endOp.
func beginOp(dst []byte, kind byte, bucket int64, key []byte) []byte {
	dst = append(dst, kind)
	dst = binary.LittleEndian.AppendUint16(dst, uint16(len(key)))
	dst = append(dst, 0, 0, 0, 0)
	if hasBucket(kind) {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(bucket))
	}
	return append(dst, key...)
}

// endOp fills in the value length of the operation that begins at the given offset.
func endOp(dst []byte, start int) {
	head := opHeaderLen + int(binary.LittleEndian.Uint16(dst[start+1:]))
	if hasBucket(dst[start]) {
		head += opBucketLen
	}
	binary.LittleEndian.PutUint32(dst[start+3:], uint32(len(dst)-start-head))
}

// parseOp parses the operation at the start of b, and reports whether it is valid.
func parseOp(b []byte) (o op, ok bool) {
	if len(b) < opHeaderLen {
		return op{}, false
	}
	o.kind = b[0]
	at := opHeaderLen
	if hasBucket(o.kind) {
		if len(b) < opHeaderLen+opBucketLen {
			return op{}, false
		}
		o.bucket = int64(binary.LittleEndian.Uint64(b[at:]))
		at += opBucketLen
	}
	if o.kind < opValue || o.kind > opDeleteRange {
		return op{}, false
	}
	klen, vlen := int(binary.LittleEndian.Uint16(b[1:])), int(binary.LittleEndian.Uint32(b[3:]))
	if klen+vlen > len(b)-at {
		return op{}, false
	}
	o.key, o.value = b[at:at+klen:at+klen], b[at+klen:at+klen+vlen:at+klen+vlen]
	o.size = at + klen + vlen
	return o, true
}
