// Package hooks gives the consumer loop and the proxy the operations of a client that are not part of its API.
// Package warifu sets them. Each has the type any, because this package cannot import that one.
package hooks

var (
	// FinishLate is a func(*warifu.Client, context.Context, *warifu.Grant, warifu.Completion, error,
	// []warifu.ClaimOption) error.
	FinishLate any
	// CloseBy is a func(*warifu.Client, time.Time, bool).
	CloseBy any
	// ObserveHints is a func(error, ...warifu.Event) warifu.ClaimOption.
	ObserveHints any
)
