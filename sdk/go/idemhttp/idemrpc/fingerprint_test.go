package idemrpc

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// A request's canonical form is the encoding that is hashed to detect a key reused for other content.
// The arguments of canonical are the message, the fields to ignore, and whether unknown fields count.

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// messageWith returns a message whose fields f1, f2, … have the given types, with the values in JSON.
func messageWith(values string, types ...string) proto.Message {
	var fields strings.Builder
	for i, kind := range types {
		fmt.Fprintf(&fields, `field {name: "f%d" number: %[1]d type: TYPE_%s}`, i+1, kind)
	}
	var file descriptorpb.FileDescriptorProto
	text := `name: "t.proto" syntax: "proto3" dependency: "google/protobuf/wrappers.proto" message_type {name: "M" ` + fields.String() + `}`
	must(0, prototext.Unmarshal([]byte(text), &file))
	m := dynamicpb.NewMessage(must(protodesc.NewFile(&file, protoregistry.GlobalFiles)).Messages().Get(0))
	must(0, protojson.Unmarshal([]byte(values), m))
	return m
}

// The form of known fields must equal that of unknown ones, which is what the sender's library wrote.
func TestCanonicalFormIsTheWireFormat(t *testing.T) {
	t.Parallel()
	types := strings.Fields("DOUBLE FLOAT INT64 UINT64 INT32 FIXED64 FIXED32 BOOL STRING BYTES UINT32 SFIXED32 SFIXED64 SINT32 SINT64")
	types = append(types, "SINT32 label: LABEL_REPEATED", "STRING label: LABEL_REPEATED", `MESSAGE type_name: ".M"`)
	m := messageWith(`{"f1": -1.5, "f2": 0.1, "f3": -3, "f4": 4, "f5": -5, "f6": 6, "f7": 7, "f8": true, "f9": "é", "f10": "AAE=", "f11": 11,
		"f12": -12, "f13": -13, "f14": -14, "f15": -15, "f16": [2, -1], "f17": ["b", ""], "f18": {"f3": 1, "f18": {}}}`, types...)
	wire := must(proto.MarshalOptions{Deterministic: true}.Marshal(m))
	older := messageWith("{}", types[:3]...)
	must(0, proto.Unmarshal(wire, older))
	for _, build := range []proto.Message{m, older} {
		if got := must(canonical(build, nil, true)); !bytes.Equal(got, wire) {
			t.Errorf("got %x, want %x", got, wire)
		}
	}
}

// Digests of these bytes are stored, so a change would turn retries into mismatches.
func TestCanonicalFormIsFixed(t *testing.T) {
	t.Parallel()
	fields := must(structpb.NewStruct(map[string]any{"b": true, "a": "x", "c": nil}))
	// The expected bytes are protobuf, with the map's entries sorted by key. These are "b" and "c".
	const entries = "0a070a016212022001" + "0a070a016312020800"
	for range 20 { // each encoding of the map has a random order
		for want, m := range map[string]proto.Message{
			"0a080a016112031a0178" + entries: fields,
			"09000000000000f87f":             wrapperspb.Double(math.NaN()),
			"0a18" + hex.EncodeToString([]byte("t/google.protobuf.Struct")) + "121c0a080a016112031a0178" + entries: &anypb.Any{
				TypeUrl: "t/google.protobuf.Struct", Value: must(proto.Marshal(fields)),
			},
		} {
			if got := hex.EncodeToString(must(canonical(m, nil, false))); got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
		}
	}
}

func TestCanonicalFormLimitsNesting(t *testing.T) {
	t.Parallel()
	var m proto.Message = wrapperspb.Bool(true)
	for range depthMax / anyDepth {
		m = must(anypb.New(m))
	}
	if _, err := canonical(m, nil, false); !errors.Is(err, errTooDeep) {
		t.Errorf("canonical = %v, want errTooDeep", err)
	}
}

// "header" means that the field is unset or unusable, so the key comes from the header.
func TestKeyComesFromAStringOrIntegerFieldElseTheHeader(t *testing.T) {
	t.Parallel()
	m := messageWith(`{"f1": "a", "f2": 7, "f3": {"f1": "b"}, "f4": "c", "f5": true, "f6": ["d"]}`,
		"STRING", "INT64", `MESSAGE type_name: ".M"`, `MESSAGE type_name: ".google.protobuf.StringValue"`, "BOOL", "STRING label: LABEL_REPEATED")
	for field, want := range map[string]string{
		"f1": "a", "f2": "7", "f3.f1": "b", "f4": "c",
		"": "header", "f3": "header", "f3.f2": "header", "f3.f3.f1": "header", "f3.f4": "header", "f5": "header", "f6": "header", "f1.f1": "header",
	} {
		c := Config{KeyHeader: "Key", KeyField: field}
		if got := c.keys(http.Header{"Key": {"header"}}, m); !slices.Equal(got, []string{want}) {
			t.Errorf("%s: got %q, want %q", field, got, want)
		}
	}
}
