package compat

import (
	"go/token"
	"go/types"
	"iter"
	"slices"
	"strings"
)

// merger copies the declarations of the module's packages into one package.
//
// apidiff follows an alias only within a package, and compares types from other
// packages by name. In one package, a type that moved behind an alias is accepted,
// and internal types that the API exposes are compared too.
type merger struct {
	module string // types of other modules are compared by name
	merged *types.Package
	copies map[types.Type]types.Type // named types and type parameters
}

func newMerger(path string) *merger {
	return &merger{path, types.NewPackage(path, "warifu"), map[types.Type]types.Type{}}
}

// isInternal also covers sdk/go/shared, which is no API either.
func isInternal(path string) bool {
	return strings.Contains(path+"/", "/internal/") || strings.Contains(path+"/", "/sdk/go/shared/")
}

func (m *merger) inModule(p *types.Package) bool {
	return p != nil && strings.HasPrefix(p.Path()+"/", m.module+"/")
}

// mergedName is unique in the module. It starts with a capital letter, which apidiff
// treats as exported, only if another module can refer to obj.
func mergedName(obj types.Object) string {
	name := strings.TrimPrefix(obj.Pkg().Path(), module) + "." + obj.Name()
	if obj.Exported() && !isInternal(obj.Pkg().Path()) {
		return "Warifu" + name
	}
	return "warifu" + name
}

// add copies the exported declarations of p.
func (m *merger) add(p *types.Package) {
	for _, name := range p.Scope().Names() {
		if obj := p.Scope().Lookup(name); obj.Exported() {
			m.merged.Scope().Insert(m.object(obj))
		}
	}
}

func (m *merger) object(obj types.Object) types.Object {
	name, typ := mergedName(obj), m.copyType(obj.Type())
	switch obj := obj.(type) {
	case *types.Const:
		return types.NewConst(token.NoPos, m.merged, name, typ, obj.Val())
	case *types.Func:
		return types.NewFunc(token.NoPos, m.merged, name, typ.(*types.Signature))
	case *types.TypeName:
		if obj.IsAlias() {
			return types.NewTypeName(token.NoPos, m.merged, name, typ)
		}
		return typ.(*types.Named).Obj()
	default:
		return types.NewVar(token.NoPos, m.merged, name, typ)
	}
}

func (m *merger) copyType(t types.Type) types.Type {
	switch t := types.Unalias(t).(type) {
	case *types.Pointer:
		return types.NewPointer(m.copyType(t.Elem()))
	case *types.Slice:
		return types.NewSlice(m.copyType(t.Elem()))
	case *types.Array:
		return types.NewArray(m.copyType(t.Elem()), t.Len())
	case *types.Chan:
		return types.NewChan(t.Dir(), m.copyType(t.Elem()))
	case *types.Map:
		return types.NewMap(m.copyType(t.Key()), m.copyType(t.Elem()))
	case *types.Struct:
		tags := make([]string, t.NumFields())
		for i := range tags {
			tags[i] = t.Tag(i)
		}
		return types.NewStruct(collect(t.Fields(), m.variable), tags)
	case *types.Signature:
		return m.signature(t, nil)
	case *types.Interface:
		methods := collect(t.ExplicitMethods(), func(f *types.Func) *types.Func { return m.method(f, nil) })
		return types.NewInterfaceType(methods, collect(t.EmbeddedTypes(), m.copyType))
	case *types.Union:
		return types.NewUnion(collect(t.Terms(), func(u *types.Term) *types.Term { return types.NewTerm(u.Tilde(), m.copyType(u.Type())) }))
	case *types.TypeParam:
		return m.typeParam(t)
	case *types.Named:
		return m.named(t)
	default:
		return t
	}
}

func (m *merger) named(t *types.Named) types.Type {
	if t.TypeArgs().Len() > 0 {
		instance, err := types.Instantiate(nil, m.named(t.Origin()), collect(t.TypeArgs().Types(), m.copyType), false)
		if err != nil {
			panic(err) // Instantiate returns errors only when it validates
		}
		return instance
	}
	if !m.inModule(t.Obj().Pkg()) {
		return t
	}
	if c, ok := m.copies[t]; ok {
		return c
	}
	c := types.NewNamed(types.NewTypeName(token.NoPos, m.merged, mergedName(t.Obj()), nil), nil, nil)
	m.copies[t] = c // first, because a type can refer to itself
	c.SetTypeParams(collect(t.TypeParams().TypeParams(), m.typeParam))
	c.SetUnderlying(m.copyType(t.Underlying()))
	for f := range t.Methods() {
		c.AddMethod(m.method(f, m.variable(f.Signature().Recv())))
	}
	return c
}

func (m *merger) typeParam(t *types.TypeParam) *types.TypeParam {
	if c, ok := m.copies[t]; ok {
		return c.(*types.TypeParam)
	}
	c := types.NewTypeParam(types.NewTypeName(token.NoPos, m.merged, t.Obj().Name(), nil), nil)
	m.copies[t] = c
	c.SetConstraint(m.copyType(t.Constraint()))
	return c
}

func (m *merger) method(f *types.Func, receiver *types.Var) *types.Func {
	return types.NewFunc(token.NoPos, m.merged, f.Name(), m.signature(f.Signature(), receiver))
}

func (m *merger) signature(s *types.Signature, receiver *types.Var) *types.Signature {
	return types.NewSignatureType(receiver,
		collect(s.RecvTypeParams().TypeParams(), m.typeParam),
		collect(s.TypeParams().TypeParams(), m.typeParam),
		types.NewTuple(collect(s.Params().Variables(), m.variable)...),
		types.NewTuple(collect(s.Results().Variables(), m.variable)...),
		s.Variadic())
}

func (m *merger) variable(v *types.Var) *types.Var {
	if v.IsField() {
		return types.NewField(token.NoPos, m.merged, v.Name(), m.copyType(v.Type()), v.Embedded())
	}
	return types.NewParam(token.NoPos, m.merged, v.Name(), m.copyType(v.Type()))
}

func collect[T any](items iter.Seq[T], convert func(T) T) []T {
	all := slices.Collect(items)
	for i, item := range all {
		all[i] = convert(item)
	}
	return all
}
