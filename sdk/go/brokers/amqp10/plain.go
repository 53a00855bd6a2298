package amqp10

import (
	"strings"
	"unicode/utf8"
)

// Most messages have only simple types. Recognising those costs far less than decoding them twice.

// kinds gives a letter to each simple type's format codes.
var kinds = [256]byte{
	0x40: '0',                       // null
	0x41: '?', 0x42: '?', 0x56: '?', // boolean
	0x50: 'B',                       // ubyte
	0x43: 'I', 0x52: 'I', 0x70: 'I', // uint
	0x44: 'L', 0x53: 'L', 0x80: 'L', // ulong
	0x83: 't',            // timestamp
	0x98: 'u',            // UUID
	0xa0: 'b', 0xb0: 'b', // binary
	0xa1: 's', 0xb1: 's', // string
	0xa3: 'y', 0xb3: 'y', // symbol
	0x51: 'n', 0x54: 'n', 0x55: 'n', 0x60: 'n', 0x61: 'n', 0x71: 'n', 0x72: 'n', 0x81: 'n', 0x82: 'n', // other numbers
}

// The kinds that each field of a section can have.
var (
	headerFields   = []string{"0?", "0B", "0I", "0?", "0I"}
	propertyFields = []string{"0Lubs", "0b", "0s", "0s", "0s", "0Lubs", "0y", "0y", "0t", "0t", "0s", "0I", "0s"}
	mapEntry       = []string{"sy", "0?BILtubsyn"}
)

// isPlain reports whether the library is certain to decode a message, and to encode it again.
func isPlain(message []byte) bool {
	for len(message) > 0 {
		section, rest, ok := cutValue(message, 0)
		if !ok || len(section.descriptors) != 3 || section.descriptors[1] != 0x53 {
			return false
		}
		isList, isMap := section.code == list8Code || section.code == list32Code, section.code == map8Code || section.code == map32Code
		switch count, _ := section.items(); section.descriptors[2] {
		case 0x70: // header
			ok = isList && int(count) <= len(headerFields) && section.hasItems(headerFields)
		case 0x73: // properties
			ok = isList && int(count) <= len(propertyFields) && section.hasItems(propertyFields)
		case 0x72, 0x74: // annotations and application properties
			ok = isMap && count%2 == 0 && count < 1024 && section.hasItems(mapEntry)
		case 0x75: // data
			ok = section.is("b")
		case 0x77: // value
			ok = section.is("bs")
		default:
			ok = false
		}
		if message = rest; !ok {
			return false
		}
	}
	return true
}

// hasItems reports whether v's items have these kinds, which repeat.
func (v value) hasItems(allowed []string) bool {
	count, items := v.items()
	for i := range int(count) {
		item, rest, ok := cutValue(items, 0)
		if items = rest; !ok || len(item.descriptors) > 0 || !item.is(allowed[i%len(allowed)]) {
			return false
		}
	}
	return count > 0 && len(items) == 0
}

func (v value) is(allowed string) bool {
	kind := kinds[v.code]
	return strings.IndexByte(allowed, kind) >= 0 && (kind != 's' && kind != 'y' || utf8.Valid(v.data[widths[v.code>>4]:]))
}
