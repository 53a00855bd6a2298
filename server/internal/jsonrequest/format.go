package jsonrequest

import (
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// format describes how a protobuf field's value must be written in JSON, for error messages.
type format struct {
	sample proto.Message // a well-known protobuf type that accepts the same JSON, used to test values
	rule   string
}

var formats = map[string]*format{
	"google.protobuf.Duration":  {&durationpb.Duration{}, `must be a string of seconds, such as "300s" for 5 minutes or "0.5s"`},
	"google.protobuf.Timestamp": {&timestamppb.Timestamp{}, `must be an RFC 3339 string, such as "2027-01-31T12:00:00Z"`},

	"bytes":  {&wrapperspb.BytesValue{}, `must be a base64 string, such as "aGVsbG8=" for hello`},
	"string": {&wrapperspb.StringValue{}, "must be a UTF-8 string in double quotes"},
	"bool":   {&wrapperspb.BoolValue{}, "must be true or false, without quotes"},
	"double": {&wrapperspb.DoubleValue{}, "must be a number, such as 0.25"},
	"int32":  {&wrapperspb.Int32Value{}, "must be a whole number that fits 32 bits"},
	"uint32": {&wrapperspb.UInt32Value{}, "must be a whole number from 0 to 4294967295"},
	"int64":  {&wrapperspb.Int64Value{}, `must be a whole number that fits 64 bits, such as "42"`},
	"uint64": {&wrapperspb.UInt64Value{}, `must be a non-negative whole number that fits 64 bits, such as "42"`},
}

func formatOf(d protoreflect.FieldDescriptor) *format {
	if d.Message() != nil {
		return formats[string(d.Message().FullName())]
	}
	return formats[d.Kind().String()]
}

func (f *format) accepts(value []byte) bool {
	return string(value) == "null" || protojson.Unmarshal(value, f.sample.ProtoReflect().New().Interface()) == nil
}
