package storage

import "context"

type inlineKey struct{}

// AllowInline returns a context that lets an idle store write to disk on the caller's goroutine,
// instead of handing the write to a background one. Such a write may not return promptly when ctx
// is done, so use this only when serving a remote client that enforces its own deadline.
func AllowInline(ctx context.Context) context.Context {
	return context.WithValue(ctx, inlineKey{}, true)
}

// InlineAllowed reports whether ctx derives from one that AllowInline returned.
func InlineAllowed(ctx context.Context) bool { return ctx.Value(inlineKey{}) != nil }
