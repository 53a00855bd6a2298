package idemhttp

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/warifu/warifu/sdk/go/digest"
)

// This file normalizes binary Protobuf without its schema, because encoders write a map's entries
// in a different order on each call. sdk/vectors/README.md defines the result.
// sdk/vectors/README.md defines the format.

const (
	protoDepthMax  = 32
	protoFieldsMax = 100_000 // bounds the memory that one message of tiny fields can take
)

// protoField is one field of a message. Its slices point into the message.
type protoField struct {
	number  protowire.Number
	whole   []byte
	payload []byte // nil unless the field is length-delimited
}

func canonicalProto(query string, body []byte) []byte {
	body = bytes.Clone(body)
	sortMaps(body, protoDepthMax)
	return []byte(digest.Key(query, string(body)))
}

// sortMaps sorts, in place, each run of fields that has the form of a map.
func sortMaps(message []byte, depth int) {
	if depth == 0 {
		return
	}
	fields, _ := protoFields(message, protoFieldsMax)
	for _, f := range fields {
		sortMaps(f.payload, depth-1)
	}
	for len(fields) > 0 {
		n, size := 0, 0
		for ; n < len(fields) && fields[n].number == fields[0].number; n++ {
			size += len(fields[n].whole)
		}
		if n > 1 && isMap(fields[:n]) {
			entries := make([][]byte, n)
			for i := range entries {
				entries[i] = fields[i].whole
			}
			slices.SortFunc(entries, bytes.Compare)
			copy(message, bytes.Join(entries, nil))
		}
		fields, message = fields[n:], message[size:]
	}
}

// isMap reports whether each entry holds only a key (field 1) and a value (field 2), and no key
// occurs twice. Encoders may omit a key or value that is zero.
func isMap(entries []protoField) bool {
	keys := map[string]bool{}
	for _, entry := range entries {
		parts, ok := protoFields(entry.payload, 2)
		key := ""
		if len(parts) > 0 && parts[0].number == 1 {
			key, parts = string(parts[0].whole), parts[1:]
		}
		if entry.payload == nil || !ok || keys[key] || len(parts) > 1 || len(parts) == 1 && parts[0].number != 2 {
			return false
		}
		keys[key] = true
	}
	return true
}

// protoFields returns false unless b is a message of at most limit fields, without groups.
func protoFields(b []byte, limit int) (fields []protoField, ok bool) {
	for len(b) > 0 {
		number, kind, tag := protowire.ConsumeTag(b)
		if tag < 0 || kind == protowire.StartGroupType || len(fields) == limit {
			return nil, false
		}
		size := protowire.ConsumeFieldValue(number, kind, b[tag:])
		if size < 0 {
			return nil, false
		}
		f := protoField{number: number, whole: b[:tag+size]}
		if kind == protowire.BytesType {
			f.payload, _ = protowire.ConsumeBytes(b[tag:])
		}
		fields, b = append(fields, f), b[tag+size:]
	}
	return fields, true
}
