package amqp10

import (
	"encoding/binary"
	"fmt"
	"math/big"
	"strings"
	"unicode/utf8"

	"github.com/Azure/go-amqp"
)

// encodedContentType marks a message whose data section holds the encoding of one that the library cannot decode.
const encodedContentType = "application/vnd.warifu.amqp-message"

// growthMax bounds a rewritten message, because an array of nulls of any length takes only a few bytes.
const growthMax = 64

// decodable returns an encoded message that the library can decode. If it cannot decode the original,
// decimals and chars become strings, arrays become lists, and invalid text becomes binary. If that does not
// help, the original becomes the body of a message that [readBodies] recognises.
func decodable(original []byte) []byte {
	if isPlain(original) || decode(original, new(amqp.Message)) {
		return original
	}
	var rewritten, readable []byte // all sections, and those that the library can decode
	rest, ok := original, true
	for ok && len(rest) > 0 {
		var section value
		start := len(rewritten)
		if section, rest, ok = cutValue(rest, 0); ok {
			rewritten, ok = appendRewritten(rewritten, section, 0, growthMax*len(original))
		}
		if ok && decode(rewritten[start:], new(amqp.Message)) {
			readable = append(readable, rewritten[start:]...)
		}
	}
	if ok && len(readable) == len(rewritten) {
		return rewritten
	}
	var kept amqp.Message
	decode(readable, &kept)
	return wrap(original, &kept)
}

// decode also fails if the library could not encode m again, because the message would have no copy.
func decode(encoded []byte, m *amqp.Message) (ok bool) {
	defer func() { _ = recover() }() // the library panics on some map keys
	if m.UnmarshalBinary(encoded) != nil {
		return false
	}
	withoutData := *m
	withoutData.Data = nil
	_, err := withoutData.MarshalBinary()
	return err == nil
}

// wrap keeps the sections that hold the delivery count, the lock, the ID and the headers.
func wrap(original []byte, kept *amqp.Message) []byte {
	if kept.Properties == nil {
		kept.Properties = &amqp.MessageProperties{}
	}
	kept.Properties.ContentType, kept.Properties.ContentEncoding = new(encodedContentType), nil
	kept.Data, kept.Value, kept.Sequence = [][]byte{original}, nil, nil
	if encoded, err := kept.MarshalBinary(); err == nil && decode(encoded, new(amqp.Message)) {
		return encoded
	}
	return wrap(original, &amqp.Message{}) // which cannot fail
}

// appendRewritten fails if v is malformed or too deep, or if the result would exceed the limit.
func appendRewritten(out []byte, v value, depth, limit int) (_ []byte, ok bool) {
	if depth > depthMax || len(out) > limit {
		return out, false
	}
	out = append(out, v.descriptors...)
	switch v.code {
	case charCode:
		return appendString(out, string(rune(v.uint()))), true //nolint:gosec // an invalid code point becomes U+FFFD
	case decimal32Code, decimal64Code, decimal128Code:
		return appendString(out, decimalText(v.data)), true
	case string8Code, symbol8Code, string32Code, symbol32Code:
		if !utf8.Valid(v.data[widths[v.code>>4]:]) {
			v.code &= 0xf0 // the binary of the same width
		}
	case list8Code, list32Code, array8Code, array32Code:
		return appendItems(append(out, list32Code), v, depth, limit)
	case map8Code, map32Code:
		return appendItems(append(out, map32Code), v, depth, limit)
	}
	return append(append(out, v.code), v.data...), true
}

func appendItems(out []byte, v value, depth, limit int) (_ []byte, ok bool) {
	count, items := v.items()
	next := func(b []byte) (value, []byte, bool) { return cutValue(b, depth) }
	if ok = true; v.code >= array8Code && count > 0 { // an array's items share one constructor
		var element value
		element, items, ok = cutConstructor(items, depth)
		next = element.cutData
	}
	start := len(out)
	out = binary.BigEndian.AppendUint32(append(out, 0, 0, 0, 0), count)
	for ; ok && count > 0; count-- {
		var item value
		if item, items, ok = next(items); ok {
			out, ok = appendRewritten(out, item, depth+1, limit)
		}
	}
	binary.BigEndian.PutUint32(out[start:], uint32(len(out)-start-4)) //nolint:gosec // bounded by the limit
	return out, ok
}

func appendString(out []byte, short string) []byte {
	return append(append(out, string8Code, byte(len(short))), short...) //nolint:gosec // a decimal has at most 42 characters
}

// decimalFormats has the parameters of IEEE 754's decimal formats, by their width in bytes.
var decimalFormats = map[int]struct{ exponentBits, bias, digits int }{4: {8, 101, 7}, 8: {10, 398, 16}, 16: {14, 6176, 34}}

// decimalText returns the exact value of a decimal in the binary integer encoding, with its trailing zeros.
func decimalText(encoded []byte) string {
	sign := strings.Repeat("-", int(encoded[0]>>7))
	switch encoded[0] & 0x7c {
	case 0x7c:
		return "NaN"
	case 0x78:
		return map[string]string{"": "+Inf", "-": "-Inf"}[sign]
	}
	format := decimalFormats[len(encoded)]
	coefficientBits, implied := 8*len(encoded)-1-format.exponentBits, encoded[0]&0x60 == 0x60
	if implied { // two marker bits stand for the coefficient's leading 100
		coefficientBits -= 2
	}
	high, coefficient := new(big.Int).DivMod(new(big.Int).SetBytes(encoded), new(big.Int).Lsh(big.NewInt(1), uint(coefficientBits)), new(big.Int))
	if implied {
		coefficient.SetBit(coefficient, coefficientBits+2, 1)
	}
	digits, exponent := coefficient.String(), int(high.Int64())&(1<<format.exponentBits-1)-format.bias
	if len(digits) > format.digits { // the standard reads such a coefficient as zero
		digits = "0"
	}
	switch {
	case exponent == 0:
		return sign + digits
	case exponent > 0, -exponent > format.digits:
		return fmt.Sprintf("%s%sE%+d", sign, digits, exponent)
	}
	digits = strings.Repeat("0", max(0, 1-exponent-len(digits))) + digits
	return sign + digits[:len(digits)+exponent] + "." + digits[len(digits)+exponent:]
}
