package amqp10

import "encoding/binary"

// This file splits AMQP's encoding into values. Part 1 of the AMQP 1.0 standard defines it.

const (
	describedCode  = 0x00
	trueCode       = 0x41
	booleanCode    = 0x56
	charCode       = 0x73
	decimal32Code  = 0x74
	decimal64Code  = 0x84
	decimal128Code = 0x94
	string8Code    = 0xa1
	symbol8Code    = 0xa3
	string32Code   = 0xb1
	symbol32Code   = 0xb3
	list8Code      = 0xc0
	map8Code       = 0xc1
	list32Code     = 0xd0
	map32Code      = 0xd1
	array8Code     = 0xe0
	array32Code    = 0xf0

	depthMax = 64
)

// widths is indexed by the first half of a format code. From 0xa on, it is the width of a size field.
var widths = [16]int{0x4: 0, 0x5: 1, 0x6: 2, 0x7: 4, 0x8: 8, 0x9: 16, 0xa: 1, 0xb: 4, 0xc: 1, 0xd: 4, 0xe: 1, 0xf: 4}

// value is one encoded value.
type value struct {
	descriptors []byte // what precedes the format code; empty unless the type is described
	code        byte
	data        []byte // what follows the format code
}

func cutValue(b []byte, depth int) (v value, rest []byte, ok bool) {
	if v, b, ok = cutConstructor(b, depth); !ok {
		return value{}, nil, false
	}
	return v.cutData(b)
}

func cutConstructor(b []byte, depth int) (v value, rest []byte, ok bool) {
	for rest = b; len(rest) > 0 && rest[0] == describedCode && depth < depthMax; {
		if _, rest, ok = cutValue(rest[1:], depth+1); !ok {
			return value{}, nil, false
		}
	}
	v.descriptors, b = b[:len(b)-len(rest)], rest
	if len(b) == 0 || b[0] < 0x40 {
		return value{}, nil, false
	}
	v.code = b[0]
	return v, b[1:], true
}

// cutData completes a value that has only its constructor.
func (v value) cutData(b []byte) (_ value, rest []byte, ok bool) {
	size := int64(widths[v.code>>4])
	if v.code >= 0xa0 && size <= int64(len(b)) {
		size += int64(bigEndian(b[:size]))
	}
	if size > int64(len(b)) {
		return value{}, nil, false
	}
	v.data = b[:size]
	return v, b[size:], true
}

// items returns the count and the encoded items of a list, map or array.
func (v value) items() (count uint32, items []byte) {
	width := widths[v.code>>4]
	if v.code < list8Code || len(v.data) < 2*width {
		return 0, nil
	}
	return bigEndian(v.data[width : 2*width]), v.data[2*width:]
}

func (v value) uint() uint32 { return bigEndian(v.data) }

func (v value) isTrue() bool { return v.code == trueCode || v.code == booleanCode && v.uint() == 1 }

// bigEndian returns the low 32 bits of an unsigned integer of any width.
func bigEndian(b []byte) uint32 {
	var padded [4]byte
	copy(padded[max(0, 4-len(b)):], b[max(0, len(b)-4):])
	return binary.BigEndian.Uint32(padded[:])
}
