package rpc

import (
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// Method describes a procedure.
type Method struct {
	Procedure  string                        // such as "/shop.v1.Orders/Create"
	Descriptor protoreflect.MethodDescriptor // nil if the schema is unknown
	Level      descriptorpb.MethodOptions_IdempotencyLevel
}

// MethodOf completes what an RPC library knows of a procedure from the generated code. schema may
// be nil, and level 0.
func MethodOf(procedure string, schema any, level int32) Method {
	m := Method{Procedure: procedure, Level: descriptorpb.MethodOptions_IdempotencyLevel(level)}
	if m.Descriptor, _ = schema.(protoreflect.MethodDescriptor); m.Descriptor == nil {
		m.Descriptor, _ = Find(procedure).(protoreflect.MethodDescriptor)
	}
	if m.Descriptor != nil && level == 0 {
		options, _ := m.Descriptor.Options().(*descriptorpb.MethodOptions)
		m.Level = options.GetIdempotencyLevel()
	}
	return m
}

// Find returns the descriptor with a name such as "/shop.v1.Orders/Create" or "shop.v1.Order.id", or nil.
func Find(name string) protoreflect.Descriptor {
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(strings.Trim(name, "/"), "/", ".")))
	if err != nil {
		return nil
	}
	return d
}

// ReadOnly reports whether the method has no effect. gRPC's own services do not declare that.
func (m Method) ReadOnly() bool {
	return m.Level == descriptorpb.MethodOptions_NO_SIDE_EFFECTS || strings.HasPrefix(m.Procedure, "/grpc.health.") ||
		strings.HasPrefix(m.Procedure, "/grpc.reflection.") || strings.HasPrefix(m.Procedure, "/grpc.channelz.")
}

// NewMessage returns an empty message, of the generated type if there is one.
func NewMessage(d protoreflect.MessageDescriptor) proto.Message {
	if t, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName()); err == nil && t.Descriptor() == d {
		return t.New().Interface()
	}
	return dynamicpb.NewMessage(d)
}

// AsProto returns nil unless v is a Protobuf message of the current or the legacy API.
func AsProto(v any) proto.Message {
	switch m := v.(type) {
	case proto.Message:
		return m
	case protoadapt.MessageV1:
		return protoadapt.MessageV2Of(m)
	}
	return nil
}
