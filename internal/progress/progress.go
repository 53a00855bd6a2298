// Package progress lets a long operation report how far it is, through its context.
package progress

import "context"

// Func receives reports. It must not block.
type Func func(Step)

// Step is the position within one phase of an operation. The phase chooses the unit.
type Step struct {
	Phase       string // such as "copying files"
	Done, Total int64  // Total is 0 if it is unknown
}

// Percent returns Done as a part of Total, from 0 to 100.
func (s Step) Percent() int64 { return min(100, 100*s.Done/max(s.Total, 1)) }

type contextKey struct{}

// NewContext returns a context whose operations report to f.
func NewContext(ctx context.Context, f Func) context.Context {
	return context.WithValue(ctx, contextKey{}, f)
}

// Report passes s to the context's Func, if it has one.
func Report(ctx context.Context, s Step) {
	if f, ok := ctx.Value(contextKey{}).(Func); ok {
		f(s)
	}
}
