// Package hooks gives this module's packages the operations of a public type that are not part of
// its API. The client's are the methods of clientHooks in sdk/go/consumer_hooks.go.
//
// This package cannot name the client's types, because the client imports it. The compiler infers
// them instead, and so checks every call.
package hooks

// Provider is a type whose hooks are the methods of T. Its only method is unexported, so it adds
// nothing to that type's API, and only [Of] can call it.
type Provider[T ~struct{}] interface{ hooks() T }

// Provide implements [Provider] for the struct that embeds it. Embed it through an unexported alias,
// or the field is public.
type Provide[T ~struct{}] struct{}

func (Provide[T]) hooks() T { return T{} }

// Of returns the hooks of p's type. They have no state, so a zero p will do.
func Of[T ~struct{}](p Provider[T]) T { return p.hooks() }
