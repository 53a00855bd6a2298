package main

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/reflect/protoreflect"
)

func enumSchema(e *protogen.Enum) object {
	values, meanings := []any{}, []string{}
	for _, v := range e.Values {
		values = append(values, string(v.Desc.Name()))
		if text := commentText(v.Comments); text != "" {
			meanings = append(meanings, fmt.Sprintf("%s: %s", v.Desc.Name(), strings.ReplaceAll(text, "\n", " ")))
		}
	}
	text := strings.TrimSpace(commentText(e.Comments) + "\n\n" + strings.Join(meanings, "\n"))
	return described(object{"type": "string", "enum": values}, text)
}

func messageSchema(m *protogen.Message) object {
	properties := object{}
	for _, f := range m.Fields {
		properties[f.Desc.JSONName()] = described(fieldSchema(f), commentText(f.Comments))
	}
	schema := object{"type": "object", "properties": properties}
	if rules := oneofRules(m); len(rules) > 0 {
		schema["allOf"] = rules
	}
	return described(schema, commentText(m.Comments))
}

// oneofRules returns schema rules that forbid setting two fields of the same oneof.
func oneofRules(m *protogen.Message) (rules []any) {
	for _, o := range m.Oneofs {
		if o.Desc.IsSynthetic() {
			continue
		}
		for i, a := range o.Fields {
			for _, b := range o.Fields[i+1:] {
				rules = append(rules, object{"not": object{"required": []any{a.Desc.JSONName(), b.Desc.JSONName()}}})
			}
		}
	}
	return rules
}

func described(schema object, text string) object {
	if text != "" {
		schema["description"] = text
	}
	return schema
}

func fieldSchema(f *protogen.Field) object {
	switch {
	case f.Desc.IsMap():
		return object{"type": "object", "additionalProperties": valueSchema(f.Message.Fields[1])}
	case f.Desc.IsList():
		return object{"type": "array", "items": valueSchema(f)}
	}
	return valueSchema(f)
}

// valueSchema returns the schema of a single value under the protobuf JSON mapping.
func valueSchema(f *protogen.Field) object {
	switch f.Desc.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		switch wellKnown(f.Message) {
		case "duration":
			return object{"type": "string", "pattern": `^-?[0-9]+(\.[0-9]{1,9})?s$`, "examples": []any{"1.5s"}}
		case "timestamp":
			return object{"type": "string", "format": "date-time"}
		}
		return ref(string(f.Message.Desc.FullName()))
	case protoreflect.EnumKind:
		return ref(string(f.Enum.Desc.FullName()))
	case protoreflect.BoolKind:
		return object{"type": "boolean"}
	case protoreflect.StringKind:
		return object{"type": "string"}
	case protoreflect.BytesKind:
		return object{"type": "string", "contentEncoding": "base64"}
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return object{"type": "string", "format": "int64", "pattern": "^-?[0-9]+$"}
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return object{"type": "string", "format": "uint64", "pattern": "^[0-9]+$"}
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return object{"type": "integer", "format": "int32"}
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return object{"type": "integer", "minimum": 0, "maximum": int64(1)<<32 - 1}
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return object{"type": "number", "format": "double"}
	}
	panic("unsupported protobuf kind: " + f.Desc.Kind().String())
}
