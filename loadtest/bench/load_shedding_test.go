package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/warifu/warifu/loadtest/peers"
	warifu "github.com/warifu/warifu/sdk/go"
)

// A claim that the server sheds is tried 20 times in all. Any other result ends it at once.
func TestOnlyRefusedClaimsAreRetried(t *testing.T) {
	t.Parallel()
	for failure, want := range map[error]int{nil: 1, warifu.ErrOutcomeUnknown: 1, warifu.ErrOverloaded: 20, warifu.ErrQuotaExceeded: 20} {
		synctest.Test(t, func(t *testing.T) {
			tries := 0
			err := retryRefused(func(context.Context, string, string, []byte, peers.Handler) error {
				tries++
				return failure
			})(t.Context(), "orders", "event", nil, nil)
			if !errors.Is(err, failure) || tries != want {
				t.Errorf("%v: %d tries, want %d; error %v", failure, tries, want, err)
			}
		})
	}
}
