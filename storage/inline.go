package storage

import "context"

type inlineKey struct{}

// AllowInline lets an idle store write to disk on the caller's goroutine, which saves a handoff.
// Such a call may not return promptly when ctx is done, so use it only if the remote client
// enforces the deadline.
func AllowInline(ctx context.Context) context.Context {
	return context.WithValue(ctx, inlineKey{}, true)
}

// InlineAllowed reports whether ctx derives from one that AllowInline returned.
func InlineAllowed(ctx context.Context) bool { return ctx.Value(inlineKey{}) != nil }
