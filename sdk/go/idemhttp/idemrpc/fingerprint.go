package idemrpc

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
)

// This file encodes a request in a canonical form of the Protobuf wire format. Digests of it are
// stored, so it must not change. proto.Marshal promises no stable output, even in deterministic mode.

const (
	// depthMax is the nesting limit of the Protobuf libraries for Java and C++. Each level copies the
	// levels below it.
	depthMax = 100
	// anyDepth is the levels that an Any counts as, because it keeps its copy in memory meanwhile.
	anyDepth = 10
)

var errTooDeep = fmt.Errorf("the request nests more than %d messages, where an Any counts as %d", depthMax, anyDepth)

// canonicalizer writes fields in the order of their numbers, map entries in the order of their bytes,
// and lists of numbers packed.
type canonicalizer struct {
	ignore      []string
	withUnknown bool // include the fields that are not in this build's schema
	tooDeep     bool
}

type encodedField struct {
	number protowire.Number
	bytes  []byte
}

func canonical(m proto.Message, ignore []string, withUnknown bool) ([]byte, error) {
	c := canonicalizer{ignore: ignore, withUnknown: withUnknown}
	b := c.message(m.ProtoReflect(), depthMax)
	if c.tooDeep {
		return nil, errTooDeep
	}
	return b, nil
}

func (c *canonicalizer) message(m protoreflect.Message, depth int) []byte {
	if depth <= 0 {
		c.tooDeep = true
		return nil
	}
	var fields []encodedField
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case slices.Contains(c.ignore, string(field.FullName())):
		case field.FullName() == "google.protobuf.Any.value":
			if content := c.anyContent(m, v.Bytes(), depth); len(content) > 0 {
				fields = append(fields, encodedField{field.Number(), appendDelimited(nil, field.Number(), content)})
			}
		default:
			fields = append(fields, encodedField{field.Number(), c.field(field, v, depth)})
		}
		return true
	})
	for unknown := m.GetUnknown(); c.withUnknown && len(unknown) > 0; {
		number, _, n := protowire.ConsumeField(unknown)
		if n < 0 {
			n = len(unknown)
		}
		fields, unknown = append(fields, encodedField{number, unknown[:n]}), unknown[n:]
	}
	slices.SortStableFunc(fields, func(a, b encodedField) int { return cmp.Compare(a.number, b.number) })
	var b []byte
	for _, f := range fields {
		b = append(b, f.bytes...)
	}
	return b
}

// anyContent normalizes the message inside an Any, which the sender encoded in an order of its own.
func (c *canonicalizer) anyContent(m protoreflect.Message, value []byte, depth int) []byte {
	packed := &anypb.Any{TypeUrl: m.Get(m.Descriptor().Fields().ByName("type_url")).String(), Value: value}
	content, err := anypb.UnmarshalNew(packed, proto.UnmarshalOptions{AllowPartial: true})
	if err != nil { // this build does not know the type
		return value
	}
	return c.message(content.ProtoReflect(), depth-anyDepth)
}

func (c *canonicalizer) field(field protoreflect.FieldDescriptor, v protoreflect.Value, depth int) (b []byte) {
	switch {
	case field.IsMap():
		var entries [][]byte
		v.Map().Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
			entry := c.appendValue(c.appendValue(nil, field.MapKey(), key.Value(), depth), field.MapValue(), value, depth)
			entries = append(entries, entry)
			return true
		})
		slices.SortFunc(entries, bytes.Compare)
		for _, entry := range entries {
			b = appendDelimited(b, field.Number(), entry)
		}
		return b
	case !field.IsList():
		return c.appendValue(nil, field, v, depth)
	}
	packed := field.Message() == nil && field.Kind() != protoreflect.StringKind && field.Kind() != protoreflect.BytesKind
	for i := range v.List().Len() {
		if packed {
			b, _ = appendNumber(b, field.Kind(), v.List().Get(i))
		} else {
			b = c.appendValue(b, field, v.List().Get(i), depth)
		}
	}
	if packed {
		return appendDelimited(nil, field.Number(), b)
	}
	return b
}

func (c *canonicalizer) appendValue(b []byte, field protoreflect.FieldDescriptor, v protoreflect.Value, depth int) []byte {
	switch field.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return appendDelimited(b, field.Number(), c.message(v.Message(), depth-1))
	case protoreflect.StringKind:
		return appendDelimited(b, field.Number(), []byte(v.String()))
	case protoreflect.BytesKind:
		return appendDelimited(b, field.Number(), v.Bytes())
	default:
		number, wireType := appendNumber(nil, field.Kind(), v)
		return append(protowire.AppendTag(b, field.Number(), wireType), number...)
	}
}

func appendDelimited(b []byte, number protowire.Number, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), content)
}

// Every NaN gets these bits, because JSON cannot tell them apart.
const (
	nan32 = 0x7fc00000
	nan64 = 0x7ff8000000000000
)

//nolint:gosec // the conversions are those of the wire format
func appendNumber(b []byte, kind protoreflect.Kind, v protoreflect.Value) ([]byte, protowire.Type) {
	var n uint64
	switch kind {
	case protoreflect.FloatKind:
		if math.IsNaN(v.Float()) {
			return protowire.AppendFixed32(b, nan32), protowire.Fixed32Type
		}
		return protowire.AppendFixed32(b, math.Float32bits(float32(v.Float()))), protowire.Fixed32Type
	case protoreflect.DoubleKind:
		if math.IsNaN(v.Float()) {
			return protowire.AppendFixed64(b, nan64), protowire.Fixed64Type
		}
		return protowire.AppendFixed64(b, math.Float64bits(v.Float())), protowire.Fixed64Type
	case protoreflect.Fixed32Kind:
		return protowire.AppendFixed32(b, uint32(v.Uint())), protowire.Fixed32Type
	case protoreflect.Sfixed32Kind:
		return protowire.AppendFixed32(b, uint32(v.Int())), protowire.Fixed32Type
	case protoreflect.Fixed64Kind:
		return protowire.AppendFixed64(b, v.Uint()), protowire.Fixed64Type
	case protoreflect.Sfixed64Kind:
		return protowire.AppendFixed64(b, uint64(v.Int())), protowire.Fixed64Type
	case protoreflect.BoolKind:
		n = protowire.EncodeBool(v.Bool())
	case protoreflect.EnumKind:
		n = uint64(v.Enum())
	case protoreflect.Sint32Kind, protoreflect.Sint64Kind:
		n = protowire.EncodeZigZag(v.Int())
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind:
		n = v.Uint()
	default:
		n = uint64(v.Int())
	}
	return protowire.AppendVarint(b, n), protowire.VarintType
}
