package admincmd

import (
	"bytes"
	"fmt"
	"reflect"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// yaml encodes the file for `warifu apply`. It builds the nodes itself, because the library's
// omitempty drops empty lists, which `warifu apply` treats differently from omitted ones. The
// library's unquoted styles also do not preserve every string.
func (d *declaration) yaml() ([]byte, error) {
	var text bytes.Buffer
	enc := yaml.NewEncoder(&text)
	enc.SetIndent(2)
	if err := enc.Encode(nodeOf(reflect.ValueOf(*d))); err != nil {
		return nil, fmt.Errorf("print as YAML: %w", err)
	}
	if err := enc.Close(); err != nil {
		return nil, fmt.Errorf("print as YAML: %w", err)
	}
	return text.Bytes(), nil
}

// nodeOf converts a value by its yaml tags, and omits fields with zero values.
func nodeOf(v reflect.Value) *yaml.Node {
	switch v.Kind() {
	case reflect.Struct:
		node := &yaml.Node{Kind: yaml.MappingNode}
		for field, value := range v.Fields() {
			name, options, _ := strings.Cut(field.Tag.Get("yaml"), ",")
			switch {
			case value.IsZero():
			case options == "inline":
				node.Content = append(node.Content, nodeOf(value).Content...)
			default:
				node.Content = append(node.Content, stringNode(name), nodeOf(value))
			}
		}
		return node
	case reflect.Slice:
		node := &yaml.Node{Kind: yaml.SequenceNode}
		if v.Type().Elem().Kind() == reflect.String {
			node.Style = yaml.FlowStyle
		}
		for i := range v.Len() {
			node.Content = append(node.Content, nodeOf(v.Index(i)))
		}
		return node
	case reflect.Pointer:
		return nodeOf(v.Elem())
	case reflect.String:
		return stringNode(v.String())
	default:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(v)}
	}
}

var (
	plainWord  = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._/-]*$`)
	yaml11Bool = regexp.MustCompile(`^(?i:y|n|yes|no|on|off)$`) // booleans in YAML 1.1
)

// stringNode quotes every string except simple words. The !!str tag makes the library also quote
// words such as null and 007.
func stringNode(s string) *yaml.Node {
	node := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s}
	if !plainWord.MatchString(s) || yaml11Bool.MatchString(s) {
		node.Style = yaml.DoubleQuotedStyle
	}
	return node
}
