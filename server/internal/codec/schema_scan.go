package codec

import (
	"reflect"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// schema is a compact protobuf message descriptor. It is used to scan input before decoding, to
// choose between the fast generated decoder and the reflection-based fallback, and to limit the
// number of repeated submessages to messagesMax.
//
// Its arrays are indexed by field number. Fields from fieldNumberLimit up are treated as unknown.
type schema struct {
	kinds    [fieldNumberLimit]fieldKind
	tags     [fieldNumberLimit]byte // expected wire tags
	repeated [fieldNumberLimit]bool // repeated messages, which count toward messagesMax
	nested   [fieldNumberLimit]*schema
}

// fieldNumberLimit keeps a tag's value within a byte. From field 16 up, its varint is that byte followed by 1.
const fieldNumberLimit = 32

type fieldKind uint8

const (
	kindUnknown fieldKind = iota
	kindVarint
	kindBytes
	kindText // bytes that have to be UTF-8
	kindMessage
)

// schemas covers the messages that have generated codecs, and the other batch requests.
var schemas = schemasOf(
	&warifuv1.ClaimRequest{}, &warifuv1.ClaimResponse{}, &warifuv1.BatchClaimRequest{}, &warifuv1.BatchClaimResponse{},
	&warifuv1.CompleteRequest{}, &warifuv1.CompleteResponse{}, &warifuv1.BatchCompleteRequest{}, &warifuv1.BatchCompleteResponse{},
	&warifuv1.ExtendRequest{}, &warifuv1.ExtendResponse{}, &warifuv1.SaveRequest{}, &warifuv1.SaveResponse{}, &warifuv1.ReconcileRequest{},
)

func schemasOf(messages ...proto.Message) map[reflect.Type]*schema {
	out := make(map[reflect.Type]*schema, len(messages))
	for _, m := range messages {
		out[reflect.TypeOf(m)] = newSchema(m.ProtoReflect().Descriptor())
	}
	return out
}

func newSchema(d protoreflect.MessageDescriptor) *schema {
	s := &schema{}
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		n := f.Number()
		if n >= fieldNumberLimit {
			continue
		}
		s.kinds[n] = kindOf(f)
		s.tags[n] = byte(protowire.EncodeTag(n, wireOf(s.kinds[n]))) //nolint:gosec // see fieldNumberLimit
		if s.kinds[n] == kindMessage {
			s.repeated[n] = f.Cardinality() == protoreflect.Repeated
			s.nested[n] = newSchema(f.Message())
		}
	}
	return s
}

// kindOf returns kindUnknown for unsupported field types, which forces decoding by reflection.
func kindOf(f protoreflect.FieldDescriptor) fieldKind {
	switch f.Kind() {
	case protoreflect.MessageKind:
		return kindMessage
	case protoreflect.StringKind:
		return kindText
	case protoreflect.BytesKind:
		return kindBytes
	case protoreflect.BoolKind, protoreflect.EnumKind, protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Uint32Kind:
		if f.IsList() { // may use packed encoding
			return kindUnknown
		}
		return kindVarint
	default:
		return kindUnknown
	}
}

func wireOf(k fieldKind) protowire.Type {
	if k == kindVarint {
		return protowire.VarintType
	}
	return protowire.BytesType
}

type scanResult struct {
	messages  int  // repeated messages seen; counting stops above messagesMax
	irregular bool // some field is unknown, malformed or unusually encoded
}

// scan checks data against the schema. Unless the result is irregular, generated code and
// reflection decode data identically.
func (s *schema) scan(data []byte) (r scanResult) {
	s.scanInto(&r, data)
	return r
}

func (s *schema) scanInto(r *scanResult, data []byte) {
	for len(data) > 0 && r.messages <= messagesMax {
		tag, tagSize := data[0], 1+int(data[0]>>7)
		kind := s.kinds[tag>>3]
		if kind == kindUnknown || tag != s.tags[tag>>3] || tagSize == 2 && (len(data) < 2 || data[1] != 1) {
			data = s.scanOther(r, data)
			continue
		}
		value, size := consumeValue(kind, data[tagSize:])
		if size < 0 {
			r.irregular = true // the fallback decoder reports the error
			return
		}
		data = data[tagSize+size:]
		switch kind {
		case kindText:
			r.irregular = r.irregular || !utf8.Valid(value)
		case kindMessage:
			s.scanMessage(r, protowire.Number(tag>>3), value)
		case kindUnknown, kindVarint, kindBytes:
		}
	}
}

func (s *schema) scanMessage(r *scanResult, number protowire.Number, value []byte) {
	if s.repeated[number] {
		r.messages++
	}
	s.nested[number].scanInto(r, value)
}

// consumeValue reads one value, with a fast path for one-byte lengths.
func consumeValue(kind fieldKind, data []byte) (value []byte, size int) {
	switch {
	case kind == kindVarint:
		_, size = protowire.ConsumeVarint(data)
		return nil, size
	case len(data) > 0 && data[0] < 0x80 && int(data[0]) < len(data):
		size = 1 + int(data[0])
		return data[1:size], size
	}
	return protowire.ConsumeBytes(data)
}

// countFields counts the top-level fields. data must have passed scan, and contain only message
// fields.
func countFields(data []byte) (n int) {
	for len(data) > 0 {
		_, size := consumeValue(kindMessage, data[1:])
		data = data[1+size:]
		n++
	}
	return n
}

// scanOther skips a field with an unknown number, a wrong wire type or an overlong tag. It still counts
// the messages that reflection would decode. It returns nil for malformed data.
func (s *schema) scanOther(r *scanResult, data []byte) (rest []byte) {
	number, wire, size := protowire.ConsumeTag(data)
	if size >= 0 {
		data = data[size:]
		size = protowire.ConsumeFieldValue(number, wire, data)
	}
	if r.irregular = true; size < 0 {
		return nil
	}
	if wire == protowire.BytesType && number < fieldNumberLimit && s.kinds[number] == kindMessage {
		value, _ := protowire.ConsumeBytes(data)
		s.scanMessage(r, number, value)
	}
	return data[size:]
}
