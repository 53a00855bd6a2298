package idemrpc

import (
	"net/http"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// keys returns the call's key, or several if its header is repeated. request may be nil.
func (c *Config) keys(header http.Header, request proto.Message) []string {
	if request != nil && c.KeyField != "" {
		message := request.ProtoReflect()
		for _, field := range keyPath(message.Descriptor(), c.KeyField) {
			switch {
			case field.Message() != nil:
				message = message.Get(field).Message()
			case message.Has(field) && message.Get(field).String() != "":
				return []string{message.Get(field).String()}
			}
		}
	}
	return header.Values(c.KeyHeader)
}

// keyPath returns the fields of a dotted name, or nil unless they lead to one string or integer.
func keyPath(d protoreflect.MessageDescriptor, name string) (path []protoreflect.FieldDescriptor) {
	for part := range strings.SplitSeq(name, ".") {
		if d == nil {
			return nil
		}
		field := d.Fields().ByName(protoreflect.Name(part))
		if field == nil || field.Cardinality() == protoreflect.Repeated {
			return nil
		}
		path, d = append(path, field), field.Message()
	}
	if d != nil && d.ParentFile().Path() == "google/protobuf/wrappers.proto" { // such as StringValue
		return keyPath(path[0].ContainingMessage(), name+".value")
	}
	switch path[len(path)-1].Default().Interface().(type) {
	case string, int32, int64, uint32, uint64:
		return path
	}
	return nil
}
