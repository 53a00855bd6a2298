package jsonrequest

import (
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// schema is the immutable tree of a protobuf request message's fields. A recursive message would
// make the tree infinite; TestEveryRequestRejectsMiscasedFieldsAndUnknownEnums checks that the API has none.
type schema struct {
	root     field
	all      []*field
	readOnly bool // the method has no side effects
	bulk     bool // the method changes every claim that matches a filter
}

type field struct {
	index  int    // position in schema.all
	name   string // such as "dryRun"
	path   string // such as "change.dryRun"
	prefix string // path prefix for the children
	list   bool
	parent *field

	folded   string
	variants []string // names that a caller might use by mistake, normalized for comparison

	children map[string]*field // by JSON and proto name; nil for scalars, maps and well-known types
	enum     *enum
	format   *format // the expected form of a value; nil for enums, maps and messages with children
}

type enum struct {
	canonical map[string]bool
	byName    map[string]string // maps each value's name, with or without the enum's prefix, to its decimal number
	numbers   []float64
	rule      string
}

var schemas sync.Map // protoreflect.MessageDescriptor to *schema

func schemaOf(d protoreflect.MessageDescriptor) *schema {
	cached, _ := schemas.Load(d)
	if s, ok := cached.(*schema); ok {
		return s
	}
	s := &schema{readOnly: readOnly(d), bulk: d.Name() == "ResolveClaimsRequest"}
	s.add(&s.root, d)
	schemas.Store(d, s)
	return s
}

func (s *schema) add(parent *field, message protoreflect.MessageDescriptor) {
	parent.children = map[string]*field{}
	for i := range message.Fields().Len() {
		d := message.Fields().Get(i)
		f := &field{
			index: len(s.all), name: d.JSONName(), path: parent.prefix + d.JSONName(), list: d.IsList(), parent: parent,
			folded: fold(d.JSONName()), variants: variants(d), format: formatOf(d),
		}
		if f.prefix = f.path + "."; f.list {
			f.prefix = f.path + "[]."
		}
		s.all = append(s.all, f)
		parent.children[f.name], parent.children[d.TextName()] = f, f
		switch {
		case d.Enum() != nil:
			f.enum = newEnum(d.Enum())
		case d.Message() != nil && !d.IsMap() && d.Message().FullName().Parent() != "google.protobuf":
			s.add(f, d.Message())
		}
	}
}

// element names element i of the field, or with a negative i the field itself.
func (f *field) element(i int) string {
	if i < 0 {
		return f.name
	}
	return f.name + "[" + strconv.Itoa(i) + "]"
}

func newEnum(d protoreflect.EnumDescriptor) *enum {
	e := &enum{canonical: map[string]bool{}, byName: map[string]string{}}
	prefix := strings.TrimSuffix(string(d.Values().Get(0).Name()), "UNSPECIFIED")
	var valid []string
	for i := range d.Values().Len() {
		v := d.Values().Get(i)
		name, number := string(v.Name()), strconv.Itoa(int(v.Number()))
		e.canonical[name] = true
		e.byName[name], e.byName[strings.TrimPrefix(name, prefix)] = number, number
		e.numbers = append(e.numbers, float64(v.Number()))
		if v.Number() != 0 {
			valid = append(valid, name)
		}
	}
	e.rule = "unknown value; use one of " + strings.Join(valid, ", ") + " (the prefix " + prefix + " is optional)"
	return e
}

func readOnly(request protoreflect.MessageDescriptor) bool {
	services := request.ParentFile().Services()
	for i := range services.Len() {
		methods := services.Get(i).Methods()
		for j := range methods.Len() {
			if m := methods.Get(j); m.Input() == request {
				options, _ := m.Options().(*descriptorpb.MethodOptions)
				return options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
			}
		}
	}
	return false
}
