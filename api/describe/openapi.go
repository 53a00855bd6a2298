package main

import (
	"encoding/json"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/types/descriptorpb"
)

type object = map[string]any

const about = `Warifu is an event deduplication and idempotency-key service. Every call is a POST to
/SERVICE/METHOD with a JSON body and an API key. A decision such as DUPLICATE is a successful
response. An error means that the call failed, and its first detail is a warifu.v1.ErrorInfo.
Responses omit unset fields. Each field's description states its limits, which the server enforces.`

// openAPI returns the OpenAPI 3.1 document for Connect's JSON protocol.
func (a *api) openAPI() ([]byte, error) {
	paths, tags := object{}, []any{}
	for _, s := range a.services {
		tags = append(tags, object{"name": string(s.Desc.Name()), "description": commentText(s.Comments)})
		for _, m := range s.Methods {
			paths["/"+procedureOf(m)] = object{"post": a.operation(s, m)}
		}
	}
	schemas := object{"connect.Error": connectError()}
	for _, t := range a.types {
		if t.enum != nil {
			schemas[string(t.enum.Desc.FullName())] = enumSchema(t.enum)
		} else {
			schemas[string(t.message.Desc.FullName())] = messageSchema(t.message)
		}
	}
	text, err := json.MarshalIndent(object{
		"openapi": "3.1.0",
		"info": object{
			"title": "Warifu", "version": "v1", "description": about,
			"license": object{"name": "Apache-2.0", "identifier": "Apache-2.0"},
		},
		"servers":  []any{object{"url": "http://127.0.0.1:8080", "description": "warifu dev"}},
		"security": []any{object{"key": []any{}}},
		"tags":     tags,
		"paths":    paths,
		"components": object{
			"schemas":         schemas,
			"securitySchemes": object{"key": object{"type": "http", "scheme": "bearer", "description": "An API key, such as wf_live_…"}},
			"responses":       object{"Error": object{"description": "The call failed.", "content": jsonOf("connect.Error")}},
		},
	}, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("encode the OpenAPI document: %w", err)
	}
	return append(text, '\n'), nil
}

func (a *api) operation(s *protogen.Service, m *protogen.Method) object {
	scope := a.scopes[procedureOf(m)]
	summary, _, _ := strings.Cut(strings.ReplaceAll(commentText(m.Comments), "\n", " "), ". ")
	return object{
		"operationId":   string(s.Desc.Name()) + "_" + string(m.Desc.Name()),
		"tags":          []any{string(s.Desc.Name())},
		"summary":       strings.TrimSuffix(summary, "."),
		"description":   strings.TrimSpace(commentText(m.Comments) + "\n\nScope: " + scope + "."),
		"x-scope":       scope,
		"x-idempotency": idempotency(m),
		"requestBody":   object{"required": true, "content": jsonOf(string(m.Input.Desc.FullName()))},
		"responses": object{
			"200":     object{"description": "The call succeeded.", "content": jsonOf(string(m.Output.Desc.FullName()))},
			"default": object{"$ref": "#/components/responses/Error"},
		},
	}
}

func idempotency(m *protogen.Method) string {
	options, _ := m.Desc.Options().(*descriptorpb.MethodOptions)
	switch options.GetIdempotencyLevel() {
	case descriptorpb.MethodOptions_NO_SIDE_EFFECTS:
		return "changes nothing"
	case descriptorpb.MethodOptions_IDEMPOTENT:
		return "may be sent again"
	default:
		return "not declared"
	}
}

func jsonOf(name string) object { return object{"application/json": object{"schema": ref(name)}} }

func ref(name string) object { return object{"$ref": "#/components/schemas/" + name} }

func connectError() object {
	codes := []any{}
	for c := connect.CodeCanceled; c <= connect.CodeUnauthenticated; c++ {
		codes = append(codes, c.String())
	}
	return object{
		"type": "object", "required": []any{"code"},
		"properties": object{
			"code":    object{"type": "string", "enum": codes},
			"message": object{"type": "string"},
			"details": object{"type": "array", "items": object{
				"type": "object", "required": []any{"type", "value"},
				"properties": object{
					"type":  object{"type": "string", "description": "The protobuf message type, such as warifu.v1.ErrorInfo."},
					"value": object{"type": "string", "contentEncoding": "base64", "description": "The binary protobuf message, in base64 without padding."},
					"debug": object{"description": "The same message as JSON, for debugging. Programs should decode value instead."},
				},
			}},
		},
	}
}
