package input

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// Limits on one YAML document, which bound the time to decode it. Aliases can expand exponentially,
// and the YAML library compares every pair of keys in a mapping.
const (
	nodesMax  = 500_000
	keysMax   = 10_000
	depthMax  = 100
	errorsMax = 20
)

// Decode stores a YAML node in the value behind the given pointer, using its yaml tags. It parses
// scalars with this package's parsers, whether or not they are quoted. A numeric field with the tag
// `unit:"bytes"` accepts sizes such as 64MiB. Field names ignore letter case. Unknown and repeated
// keys are errors. Fields that the YAML omits keep their values.
func Decode(node *yaml.Node, out any) error {
	var n normalizer
	canonical := n.value(node, target{Type: reflect.TypeOf(out)})
	if len(n.errs) > 0 {
		return errors.Join(n.errs...)
	}
	return canonical.Decode(out)
}

// normalizer checks a node against a Go type, and copies it with every scalar in the
// form that the YAML library reads exactly. Left to itself, the library truncates 0.5
// to the integer 0.
type normalizer struct {
	errs  []error
	nodes int
}

// target describes the Go value into which a node is decoded.
type target struct {
	reflect.Type
	path   string
	isSize bool
	depth  int
}

func (t target) child(typ reflect.Type, step string) target {
	return target{Type: typ, path: strings.TrimPrefix(t.path+step, "."), depth: t.depth + 1}
}

func (n *normalizer) fail(node *yaml.Node, path string, err *Error) *yaml.Node {
	if len(n.errs) < errorsMax {
		n.errs = append(n.errs, err.at(node.Line, path))
	}
	return node
}

func (n *normalizer) value(node *yaml.Node, t target) *yaml.Node {
	if n.nodes > nodesMax {
		return node
	}
	if n.nodes++; n.nodes > nodesMax || t.depth > depthMax || node.Kind == yaml.MappingNode && len(node.Content) > 2*keysMax {
		n.nodes = nodesMax + 1
		return n.fail(node, t.path, errorf(ErrTooLarge, "the document exceeds a limit: %d values, %d keys per mapping, %d levels", nodesMax, keysMax, depthMax))
	}
	if node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	for t.Kind() == reflect.Pointer {
		t.Type = t.Elem()
	}
	isMapping := t.Kind() == reflect.Map || t.Kind() == reflect.Struct && t.Type != reflect.TypeFor[time.Time]()
	switch {
	case isNull(node), t.Type == reflect.TypeFor[yaml.Node](), reflect.PointerTo(t.Type).Implements(reflect.TypeFor[yaml.Unmarshaler]()):
		return node
	case isMapping && node.Kind == yaml.MappingNode:
		return n.mapping(node, t)
	case t.Kind() == reflect.Slice && node.Kind == yaml.SequenceNode:
		return n.sequence(node, func(i int) target { return t.child(t.Elem(), fmt.Sprintf("[%d]", i)) })
	case (isMapping || t.Kind() == reflect.Slice) && strayNoBreak(node, false), t.Kind() == reflect.String && strayNoBreak(node, true):
		return n.fail(node, t.path, errorf(ErrWhitespace, noBreakMessage))
	// These errors do not quote the value, which may be a misplaced secret.
	case isMapping:
		return n.fail(node, t.path, errorf(ErrSyntax, `expected "key: value" pairs`))
	case t.Kind() == reflect.Slice:
		return n.fail(node, t.path, errorf(ErrSyntax, "expected a list such as [a, b]"))
	case node.Kind != yaml.ScalarNode:
		return n.fail(node, t.path, errorf(ErrSyntax, "expected a single value"))
	case t.Kind() == reflect.String:
		return node
	}
	text, err := Canonical(node.Value, t.Type, t.isSize)
	if invalid, ok := errors.AsType[*Error](err); ok {
		return n.fail(node, t.path, invalid)
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: text, Line: node.Line}
}

func (n *normalizer) sequence(node *yaml.Node, element func(int) target) *yaml.Node {
	out := &yaml.Node{Kind: yaml.SequenceNode, Line: node.Line}
	for i, item := range node.Content {
		out.Content = append(out.Content, n.value(item, element(i)))
	}
	return out
}

func (n *normalizer) mapping(node *yaml.Node, t target) *yaml.Node {
	out := &yaml.Node{Kind: yaml.MappingNode, Line: node.Line}
	lines := map[string]int{}
	for i := 0; i < len(node.Content); i += 2 {
		key, value := node.Content[i], node.Content[i+1]
		if lower := strings.ToLower(key.Value); t.Kind() == reflect.Struct && lower != key.Value {
			key = &yaml.Node{Kind: key.Kind, Value: lower, Line: key.Line}
		}
		into, known := t.member(key.Value)
		first, repeated := lines[key.Value]
		lines[key.Value] = key.Line
		switch {
		case repeated:
			n.fail(key, t.path, errorf(ErrSyntax, "the key %q is already set on line %d", key.Value, first))
		case key.ShortTag() == "!!merge" && value.Kind == yaml.SequenceNode:
			value = n.sequence(value, func(int) target { return t.child(t.Type, "") })
		case key.ShortTag() == "!!merge":
			value = n.value(value, t.child(t.Type, ""))
		case strayNoBreak(key, false):
			n.fail(key, t.path, errorf(ErrWhitespace, noBreakMessage))
		case !known:
			n.fail(key, t.path, errorf(ErrUnknownKey, "unknown key %q", key.Value))
		default:
			value = n.value(value, into)
		}
		out.Content = append(out.Content, key, value)
	}
	return out
}

func (t target) member(key string) (target, bool) {
	if t.Kind() == reflect.Map {
		return t.child(t.Elem(), "."+key), true
	}
	f, ok := Field(t.Type, key)
	into := t.child(f.Type, "."+key)
	into.isSize = IsSize(f.Tag)
	return into, ok
}

// Field returns the field of a struct that has the given yaml name. It searches
// inlined structs too.
func Field(t reflect.Type, key string) (reflect.StructField, bool) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		if options == "inline" {
			if inner, ok := Field(f.Type, key); ok {
				return inner, true
			}
		} else if name == key && name != "" && name != "-" {
			return f, true
		}
	}
	return reflect.StructField{}, false
}

// IsSize reports whether a struct tag marks a number of bytes.
func IsSize(tag reflect.StructTag) bool { return tag.Get("unit") == "bytes" }

// Canonical parses text as a value of type t, and returns it in the form that both
// strconv and the YAML library read. If size is true, a number may have a unit.
func Canonical(text string, t reflect.Type, size bool) (string, error) {
	zero := reflect.Zero(t)
	if size && zero.CanFloat() {
		_, err := Float(text)
		size = err != nil // a float field, such as an average size, accepts fractional bytes without a unit
	}
	if size {
		n, err := Size(text)
		if err != nil {
			return "", err
		}
		text = strconv.FormatInt(n, 10)
	}
	switch {
	case t == reflect.TypeFor[time.Duration]():
		d, err := Duration(text)
		return d.String(), err
	case t == reflect.TypeFor[time.Time]():
		at, err := Time(text)
		return at.Format(time.RFC3339Nano), err
	case t.Kind() == reflect.Bool:
		b, err := Bool(text)
		return strconv.FormatBool(b), err
	case zero.CanInt():
		i, err := Int(text, t.Bits())
		return strconv.FormatInt(i, 10), err
	case zero.CanUint():
		u, err := Uint(text, t.Bits())
		return strconv.FormatUint(u, 10), err
	case zero.CanFloat():
		f, err := Float(text)
		return strconv.FormatFloat(f, 'g', -1, 64), err
	}
	return text, nil
}
