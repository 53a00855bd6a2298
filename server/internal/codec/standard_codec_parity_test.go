package codec

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"

	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
)

// fastPathMessages returns an empty message of each type that the codec handles with
// generated code instead of reflection.
func fastPathMessages() []proto.Message {
	return []proto.Message{
		&warifuv1.ClaimRequest{}, &warifuv1.ClaimResponse{}, &warifuv1.BatchClaimRequest{}, &warifuv1.BatchClaimResponse{},
		&warifuv1.CompleteRequest{}, &warifuv1.CompleteResponse{}, &warifuv1.BatchCompleteRequest{}, &warifuv1.BatchCompleteResponse{},
		&warifuv1.ExtendRequest{}, &warifuv1.ExtendResponse{},
	}
}

// decodeLikeStandard decodes data with the server's codec and with Connect's standard
// one. It fails the test if the messages or the errors differ.
func decodeLikeStandard(t *testing.T, name string, data []byte, m proto.Message) error {
	t.Helper()
	want, got := m.ProtoReflect().New().Interface(), m.ProtoReflect().New().Interface()
	src := bytes.Clone(data)
	wantErr := connectproto.NewBinaryCodec().UnmarshalRead(t.Context(), bytes.NewReader(data), want)
	err := NewBinary().UnmarshalRead(t.Context(), bytes.NewBuffer(src), got)
	clear(src) // the transport reuses its buffer
	if f := (*fault.Fault)(nil); errors.As(err, &f) {
		return err // a size limit that the standard codec does not have
	}
	if (err == nil) != (wantErr == nil) || err != nil && err.Error() != wantErr.Error() {
		t.Errorf("%s: error = %v, want the standard codec's %v", name, err, wantErr)
	}
	if err == nil && !proto.Equal(got, want) {
		t.Errorf("%s: decoded to %v, want the standard codec's %v", name, got, want)
	}
	return err
}

// The generated code alone would accept these inputs or decode them differently.
func TestIrregularEncodingsDecodeAsWithTheStandardCodec(t *testing.T) {
	t.Parallel()
	item := func(b ...byte) []byte { return field(1, b, 1) }
	overflow := append(bytes.Repeat([]byte{0xff}, 9), 0x7f)
	rows := []struct {
		name string
		data []byte
		into proto.Message
	}{
		{"empty input", nil, &warifuv1.BatchClaimRequest{}},
		{"unknown field", item(0x4a, 1, 'x'), &warifuv1.BatchClaimRequest{}},
		{"unknown field of two bytes", field(200, []byte("x"), 1), &warifuv1.ClaimRequest{}},
		{"unknown group", []byte{0x4b, 0x08, 1, 0x4c}, &warifuv1.ClaimRequest{}},
		{"group with a mismatched end tag", []byte{0x4b, 0x08, 1, 0x54}, &warifuv1.ClaimRequest{}},
		{"unknown field of a timestamp", field(5, []byte{0x08, 1, 0x18, 2}, 1), &warifuv1.ClaimRequest{}},
		{"unknown field of a map entry", field(8, field(4, []byte{0x0a, 1, 'a', 0x1a, 1, 'b'}, 1), 1), &warifuv1.ClaimRequest{}},
		{"wrong wire type", []byte{0x08, 1}, &warifuv1.ClaimRequest{}},
		{"wrong wire type in a map entry", field(8, field(4, []byte{0x08, 1, 'a'}, 1), 1), &warifuv1.ClaimRequest{}},
		{"map key longer than its entry", field(8, append(field(4, []byte{0x0a, 3, 'a'}, 1), 0x1a, 2, 'x', 'y'), 1), &warifuv1.ClaimRequest{}},
		{"tag longer than it has to be", []byte{0x8a, 0x00, 1, 'x'}, &warifuv1.ClaimRequest{}},
		{"length longer than it has to be", []byte{0x0a, 0x81, 0x00, 'x'}, &warifuv1.ClaimRequest{}},
		{"field number beyond 32 bits", append([]byte{0x8a, 0x80, 0x80, 0x80, 0x80, 0x10}, 1, 'x'), &warifuv1.ClaimRequest{}},
		{"field zero", []byte{0x02, 0}, &warifuv1.ClaimRequest{}},
		{"number beyond 64 bits", append([]byte{0x20}, overflow...), &warifuv1.CompleteRequest{}},
		{"length beyond 64 bits", append([]byte{0x0a}, overflow...), &warifuv1.CompleteRequest{}},
		{"truncated in a tag", []byte{0x8a}, &warifuv1.CompleteRequest{}},
		{"truncated after a tag", []byte{0x0a}, &warifuv1.CompleteRequest{}},
		{"truncated in a string", []byte{0x0a, 5, 'x'}, &warifuv1.CompleteRequest{}},
		{"a claim given twice", append(item(0x0a, 1, 'x'), item(0x0a, 1, 'y', 0x0a, 1, 'z')...), &warifuv1.BatchClaimRequest{}},
		{"a record in two parts", append(field(8, []byte{0x08, 1}, 1), field(8, []byte{0x1a, 1, 'x'}, 1)...), &warifuv1.ClaimRequest{}},
		{"both members of a oneof", item(0x0a, 2, 0x08, 1, 0x12, 3, 0x0a, 1, 'x', 0x0a, 2, 0x28, 1), &warifuv1.BatchClaimResponse{}},
		{"empty bytes", field(4, []byte{0x12, 0}, 1), &warifuv1.ClaimRequest{}},
		{"two digests and none", append(item(append(field(4, []byte{0x0a, 1, 'x'}, 1), field(4, []byte{0x0a, 1, 'y'}, 1)...)...), item()...), &warifuv1.BatchClaimRequest{}},
		{"a packed list", field(3, []byte{1, 2}, 1), &warifuv1.ListClaimsRequest{}},
	}
	for _, row := range rows {
		_ = decodeLikeStandard(t, row.name, row.data, row.into) // the helper compares the errors
	}
}

// placeholder formats a unique string, which a test overwrites with invalid UTF-8 after encoding.
const placeholder = "%%%04d%%"

// setAllFields sets every field of m. Strings get numbered placeholders, counted in
// stringCount. A list gets one element for each member of a oneof.
func setAllFields(m protoreflect.Message, oneofIndex int, stringCount *int) {
	value := func(f protoreflect.FieldDescriptor, empty func() protoreflect.Value) protoreflect.Value {
		switch f.Kind() {
		case protoreflect.MessageKind:
			v := empty()
			setAllFields(v.Message(), oneofIndex, stringCount)
			return v
		case protoreflect.StringKind:
			*stringCount++
			return protoreflect.ValueOfString(fmt.Sprintf(placeholder, *stringCount))
		case protoreflect.BytesKind:
			return protoreflect.ValueOfBytes([]byte{1})
		case protoreflect.EnumKind:
			return protoreflect.ValueOfEnum(1)
		case protoreflect.Int32Kind:
			return protoreflect.ValueOfInt32(1)
		case protoreflect.Int64Kind:
			return protoreflect.ValueOfInt64(1)
		case protoreflect.Uint32Kind:
			return protoreflect.ValueOfUint32(1)
		default:
			return protoreflect.ValueOfBool(true)
		}
	}
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		switch oneof := f.ContainingOneof(); {
		case f.IsMap():
			entries := m.Mutable(f).Map()
			entries.Set(value(f.MapKey(), nil).MapKey(), value(f.MapValue(), entries.NewValue))
		case f.IsList():
			for oneofIndex = range 2 {
				list := m.Mutable(f).List()
				list.Append(value(f, list.NewElement))
			}
		case oneof == nil || oneof.IsSynthetic() || oneof.Fields().Get(oneofIndex) == f:
			m.Set(f, value(f, func() protoreflect.Value { return m.NewField(f) }))
		}
	}
}

func TestInvalidUTF8InAnyStringFieldFailsDecoding(t *testing.T) {
	t.Parallel()
	for _, m := range fastPathMessages() {
		name, stringCount := string(m.ProtoReflect().Descriptor().Name()), 0
		setAllFields(m.ProtoReflect(), 0, &stringCount)
		data, err := proto.Marshal(m)
		if err != nil || stringCount < 2 {
			t.Fatalf("%s: %d string fields (error %v), want at least 2", name, stringCount, err)
		}
		if err := decodeLikeStandard(t, name, data, m); err != nil || schemas[reflect.TypeOf(m)].scan(data).irregular {
			t.Errorf("a valid %s with all fields set does not take the fast path (error %v)", name, err)
		}
		for n := range stringCount {
			text := fmt.Sprintf(placeholder, n+1)
			broken := bytes.Replace(data, []byte(text), []byte(strings.Repeat("\xff", len(text))), 1)
			if bytes.Equal(broken, data) {
				t.Fatalf("%s: placeholder %d is not in the encoded message", name, n)
			}
			if err := decodeLikeStandard(t, name, broken, m); err == nil || !strings.Contains(err.Error(), "invalid UTF-8") {
				t.Errorf("%s: invalid string %d: error = %v, want invalid UTF-8", name, n, err)
			}
			if !schemas[reflect.TypeOf(m)].scan(broken).irregular {
				t.Errorf("%s: invalid string %d takes the fast path, want the fallback", name, n)
			}
		}
	}
}

// Encoding works with any writer. Invalid UTF-8 fails with the standard codec's error.
func TestEncodingRoundTripsAndFailsLikeTheStandardCodec(t *testing.T) {
	t.Parallel()
	ours, standard := NewBinary(), connectproto.NewBinaryCodec()
	for _, m := range append(fastPathMessages(), &warifuv1.LookupResponse{}) {
		stringCount := 0
		for _, m := range []proto.Message{proto.Clone(m), m} { // empty, and full
			var buffer, written bytes.Buffer
			if err := errors.Join(ours.MarshalWrite(t.Context(), &buffer, m), ours.MarshalWrite(t.Context(), struct{ io.Writer }{&written}, m)); err != nil {
				t.Error(err)
			}
			for _, data := range [][]byte{buffer.Bytes(), written.Bytes()} {
				decoded := m.ProtoReflect().New().Interface()
				if err := proto.Unmarshal(data, decoded); err != nil || !proto.Equal(decoded, m) {
					t.Errorf("%v round-tripped to %v (error %v)", m, decoded, err)
				}
			}
			setAllFields(m.ProtoReflect(), 0, &stringCount)
		}
	}
	for _, m := range []proto.Message{
		&warifuv1.ClaimResponse{EventId: "\xff"}, &warifuv1.ClaimResponse{Result: &warifuv1.StoredResult{Metadata: map[string]string{"a": "\xff"}}},
		&warifuv1.BatchCompleteResponse{Results: []*warifuv1.BatchCompleteResult{{Result: &warifuv1.BatchCompleteResult_Error{Error: &warifuv1.ItemError{Message: "\xff"}}}}},
	} {
		var buffer bytes.Buffer
		buffer.WriteString("before")
		err, want := ours.MarshalWrite(t.Context(), &buffer, m), standard.MarshalWrite(t.Context(), io.Discard, m)
		if err == nil || want == nil || err.Error() != want.Error() || buffer.String() != "before" {
			t.Errorf("error = %v, want %v; buffer = %q, want it unchanged", err, want, buffer.String())
		}
	}
	if err := ours.MarshalWrite(t.Context(), &bytes.Buffer{}, "no message"); !errors.Is(err, connectproto.ErrNotProtoMessage) {
		t.Errorf("encoding a string: error = %v, want ErrNotProtoMessage", err)
	}
	if err := ours.UnmarshalRead(t.Context(), &bytes.Buffer{}, new(int)); !errors.Is(err, connectproto.ErrNotProtoMessage) {
		t.Errorf("decoding into an int: error = %v, want ErrNotProtoMessage", err)
	}
}

func TestDecodingResetsTheTargetMessage(t *testing.T) {
	t.Parallel()
	for _, m := range fastPathMessages() {
		stringCount := 0
		setAllFields(m.ProtoReflect(), 0, &stringCount)
		if err := NewBinary().UnmarshalRead(t.Context(), &bytes.Buffer{}, m); err != nil || proto.Size(m) != 0 {
			t.Errorf("decoding empty input left %v (error %v), want an empty message", m, err)
		}
	}
}

// Arbitrary bytes must give the same message or error as with the standard codec.
// Regular input must also survive a round trip. Irregular input need not: the generated
// code drops unknown fields of timestamps and durations, which the server never creates.
func FuzzBinaryCodec(f *testing.F) {
	for i, m := range fastPathMessages() {
		stringCount := 0
		setAllFields(m.ProtoReflect(), 0, &stringCount)
		data, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data, uint8(i))
		f.Add(append(data, 0x8a, 0x00, 1, 'x'), uint8(i))
		f.Add(protowire.AppendVarint(data, 1<<40|2), uint8(i))
	}
	codec := NewBinary()
	f.Fuzz(func(t *testing.T, data []byte, kind uint8) {
		m := fastPathMessages()[int(kind)%len(fastPathMessages())]
		if decodeLikeStandard(t, string(m.ProtoReflect().Descriptor().Name()), data, m) != nil || schemas[reflect.TypeOf(m)].scan(data).irregular {
			return
		}
		var buffer bytes.Buffer
		decoded := m.ProtoReflect().New().Interface()
		if err := codec.UnmarshalRead(t.Context(), bytes.NewBuffer(data), m); err != nil {
			t.Fatal(err)
		}
		if err := codec.MarshalWrite(t.Context(), &buffer, m); err != nil {
			t.Fatal(err)
		}
		if err := proto.Unmarshal(buffer.Bytes(), decoded); err != nil || !proto.Equal(decoded, m) {
			t.Fatalf("%v round-tripped to %v (error %v)", m, decoded, err)
		}
	})
}
