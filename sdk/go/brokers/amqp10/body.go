package amqp10

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// bodies returns Message.Body and Message.LegacyBody, which is Go's fmt text of a typed body.
func bodies(m *amqp.Message) (body, legacy []byte) {
	value, typed := m.Value, m.Value
	switch v := value.(type) {
	case string:
		return []byte(v), nil
	case []byte:
		return bytes.Clone(v), nil
	case nil:
		if len(m.Sequence) == 0 {
			return bytes.Join(m.Data, nil), nil
		}
		value, typed = slices.Concat(m.Sequence...), m.Sequence
	}
	plain := jsonValue(value)
	if text, ok := plain.(string); ok {
		return []byte(text), []byte(adapter.Text(typed))
	}
	return marshal(plain), []byte(adapter.Text(typed))
}

// jsonValue converts a decoded AMQP value to one that encoding/json accepts. It uses reflection,
// because the library keeps some of its types internal.
func jsonValue(value any) any {
	switch v := value.(type) {
	case nil, []byte:
		return v
	case *boxedKey:
		return jsonValue(v.key)
	case time.Time:
		return v.UTC().Format("2006-01-02T15:04:05.000Z")
	case amqp.UUID:
		return v.String()
	}
	v := reflect.Indirect(reflect.ValueOf(value))
	switch kind := v.Kind(); {
	case v.CanFloat() && (math.IsNaN(v.Float()) || math.IsInf(v.Float(), 0)):
		return fmt.Sprint(v.Float())
	case kind == reflect.Slice:
		items := make([]any, v.Len())
		for i := range items {
			items[i] = jsonValue(v.Index(i).Interface())
		}
		return items
	case kind == reflect.Map:
		return jsonMap(v)
	case kind == reflect.Struct: // a described type has the fields Descriptor and Value
		members := map[string]any{}
		for field, member := range v.Fields() {
			if field.IsExported() {
				members[strings.ToLower(field.Name)] = jsonValue(member.Interface())
			}
		}
		return members
	case kind == reflect.Invalid:
		return nil
	}
	return value
}

// jsonMap returns an object, or sorted pairs if a key is no string: 1 and "1" are different keys.
func jsonMap(m reflect.Value) any {
	members := make(map[string]any, m.Len())
	pairs := make([][2]any, 0, m.Len())
	for key, value := range m.Seq2() {
		pair := [2]any{jsonValue(key.Interface()), jsonValue(value.Interface())}
		if name := reflect.ValueOf(key.Interface()); name.Kind() == reflect.String {
			members[name.String()] = pair[1]
		}
		pairs = append(pairs, pair)
	}
	if len(members) == len(pairs) {
		return members
	}
	encoded := make([]json.RawMessage, len(pairs))
	for i, pair := range pairs {
		encoded[i] = marshal(pair[:])
	}
	slices.SortFunc(encoded, func(a, b json.RawMessage) int { return cmp.Compare(string(a), string(b)) })
	return encoded
}

func marshal(value any) []byte { return adapter.JSONBody(value, false) }
