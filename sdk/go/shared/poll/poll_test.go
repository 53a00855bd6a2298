package poll_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

func TestUntilReturnsTheLastErrorWhenTheContextEnds(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := poll.Until(ctx, func() error { return io.EOF })
	if !errors.Is(err, context.Canceled) || !errors.Is(err, io.EOF) {
		t.Fatalf("got %v, want the errors of the context and the check", err)
	}
}

type recorder struct{ failed bool }

func (*recorder) Helper()                 {}
func (r *recorder) Fatalf(string, ...any) { r.failed = true }

func TestEventuallyFailsOnlyAfterTheTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for delay, wantFailure := range map[time.Duration]bool{poll.Timeout - time.Second: false, poll.Timeout + time.Second: true} {
			var r recorder
			start := time.Now()
			poll.Eventually(&r, "the delay", func() bool { return time.Since(start) >= delay })
			if r.failed != wantFailure {
				t.Errorf("condition true after %v: failed = %v, want %v", delay, r.failed, wantFailure)
			}
		}
	})
}
