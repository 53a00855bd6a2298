package sqs

import (
	"encoding/json"
	"maps"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

const (
	attributesMax = 10 // SQS rejects a message with more attributes
	// packedAttribute holds all attributes as JSON when there are too many. The
	// TypeScript adapter uses the same format.
	packedAttribute = "warifu-attributes"
)

type attributeMap map[string]types.MessageAttributeValue

// add skips empty values, which SQS rejects.
func (a attributeMap) add(headers map[string]string) {
	for name, value := range headers {
		if value != "" {
			a[name] = types.MessageAttributeValue{DataType: new("String"), StringValue: &value}
		}
	}
}

type packedValue struct {
	Type   string `json:"type"`
	String string `json:"string,omitempty"`
	Binary []byte `json:"binary,omitempty"`
}

func pack(a attributeMap) attributeMap {
	if len(a) <= attributesMax {
		return a
	}
	values := make(map[string]packedValue, len(a))
	for name, v := range a {
		values[name] = packedValue{aws.ToString(v.DataType), aws.ToString(v.StringValue), v.BinaryValue}
	}
	text, _ := json.Marshal(values) //nolint:errchkjson // strings and bytes always encode
	packed := attributeMap{}
	packed.add(map[string]string{packedAttribute: string(text)})
	return packed
}

func unpack(a attributeMap) attributeMap {
	var values map[string]packedValue
	if packed := a[packedAttribute].StringValue; packed == nil || json.Unmarshal([]byte(*packed), &values) != nil {
		return a
	}
	all := maps.Clone(a)
	delete(all, packedAttribute)
	for name, v := range values {
		if _, set := all[name]; set {
			continue // a packed value from the producer must not override a header that the consumer added
		}
		value := types.MessageAttributeValue{DataType: &v.Type, BinaryValue: v.Binary}
		if v.Binary == nil {
			value.StringValue = &v.String
		}
		all[name] = value
	}
	return all
}
