package jsonptr

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
)

// Object holds the members of a JSON object as they were written, so numbers stay exact.
type Object map[string]json.RawMessage

// ParseObject returns nil unless body is a JSON object with distinct member names.
func ParseObject(body []byte) Object {
	body = TrimBOM(body)
	if jsontext.Value(body).Kind() != '{' || !valid(body) {
		return nil
	}
	object := Object{}
	for name, value := range members(bytes.Clone(body)) { // a handler may change a member, but not the message
		if object[name] != nil {
			return nil
		}
		object[name] = value
	}
	return object
}

// IsString reports whether the member is a string.
func (o Object) IsString(name string) bool { return bytes.HasPrefix(o[name], []byte(`"`)) }

// Text returns a string's value, "" for null or an absent member, and otherwise the JSON text.
func (o Object) Text(name string) string {
	var text string
	if json.Unmarshal(o[name], &text) != nil {
		return string(o[name])
	}
	return text
}
