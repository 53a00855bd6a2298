package amqp10

import (
	"errors"
	"reflect"
	"slices"

	"github.com/Azure/go-amqp"
)

const (
	sequenceSection = "\x00\x53\x76"
	valueSection    = "\x00\x53\x77"
)

var errUnreadable = errors.New("the adapter cannot decode the message; the dead letter's body is its encoding")

// readBodies is like [bodies], but also reads the original inside a message from [wrap]. The library
// refuses some valid bodies, such as a long list or a map with binary keys, but can decode their parts.
func readBodies(m *amqp.Message) (body, legacy []byte, _ error) {
	body, legacy = bodies(m)
	if p := m.Properties; p == nil || p.ContentType == nil || *p.ContentType != encodedContentType {
		return body, legacy, nil
	}
	var original amqp.Message
	for rest := body; len(rest) > 0; {
		section, after, ok := cutValue(rest, 0)
		var encoded []byte
		if rest = after; ok {
			encoded, ok = appendRewritten(nil, section, 0, growthMax*len(body))
		}
		if !ok || !decodeSection(encoded, &original) {
			return body, nil, errUnreadable
		}
	}
	body, _ = bodies(&original) // no stored record was derived from its fmt text
	return body, nil, nil
}

func decodeSection(encoded []byte, m *amqp.Message) (ok bool) {
	name := string(encoded[:min(len(encoded), len(valueSection))])
	if name != valueSection && name != sequenceSection {
		return decode(encoded, m)
	}
	content, _, _ := cutValue(encoded[len(name):], 0)
	decoded, ok := decodeParts(content)
	if items, isList := decoded.([]any); isList && name == sequenceSection {
		m.Sequence = append(m.Sequence, items)
	} else {
		m.Value = decoded
	}
	return ok
}

// decodeParts decodes a value that [appendRewritten] has checked.
func decodeParts(v value) (_ any, ok bool) {
	if len(v.descriptors) > 0 {
		descriptor, rest, _ := cutValue(v.descriptors[1:], 0)
		name, named := decodeParts(descriptor)
		v.descriptors = rest
		inner, ok := decodeParts(v)
		return map[string]any{"descriptor": name, "value": inner}, named && ok
	}
	if v.code != list32Code && v.code != map32Code {
		var m amqp.Message
		ok = decode(slices.Concat([]byte(valueSection), []byte{v.code}, v.data), &m)
		return m.Value, ok
	}
	items := []any{}
	for _, rest := v.items(); len(rest) > 0; {
		var encoded value
		var item any
		if encoded, rest, ok = cutValue(rest, 0); ok {
			item, ok = decodeParts(encoded)
		}
		if items = append(items, item); !ok {
			return nil, false
		}
	}
	if v.code == list32Code {
		return items, true
	}
	return mapOf(items)
}

// mapOf keeps a key that Go cannot compare in a box, which [jsonValue] opens.
func mapOf(items []any) (_ map[any]any, ok bool) {
	entries := map[any]any{}
	for pair := range slices.Chunk(items, 2) {
		key := pair[0]
		if v := reflect.ValueOf(key); v.IsValid() && !v.Comparable() {
			key = &boxedKey{key}
		}
		entries[key] = pair[len(pair)-1]
	}
	return entries, len(items)%2 == 0
}

type boxedKey struct{ key any }
