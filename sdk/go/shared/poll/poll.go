// Package poll waits for a condition that sends no signal, such as the state of another process.
// Inside a synctest bubble it waits on virtual time.
package poll

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// Timeout bounds every wait. Only a hang reaches it, even on a busy machine.
const Timeout = 4 * time.Minute

const (
	intervalMin = 2 * time.Millisecond
	intervalMax = 100 * time.Millisecond
)

// Until calls check until it returns nil. If ctx ends or [Timeout] passes first, Until returns
// the context's error joined with the last error of check.
func Until(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	for attempt := 0; ; attempt++ {
		err := check()
		if err == nil {
			return nil
		}
		if backoff.Sleep(ctx, backoff.Exponential(intervalMin, intervalMax, attempt)) != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}

var errFalse = errors.New("the condition is still false")

// UntilTrue is [Until] for a condition that has no error to report.
func UntilTrue(ctx context.Context, done func() bool) error {
	return Until(ctx, func() error {
		if !done() {
			return errFalse
		}
		return nil
	})
}

// TB is the part of testing.TB that this package uses, so that programs do not link testing.
type TB interface {
	Helper()
	Fatalf(format string, args ...any)
}

// Eventually fails the test unless done returns true within [Timeout]. It also works in a cleanup
// function, when the test's context has ended.
func Eventually(t TB, what string, done func() bool) {
	t.Helper()
	if UntilTrue(context.Background(), done) != nil {
		t.Fatalf("timed out waiting for %s", what)
	}
}

// EventuallyNoError is [Eventually] for a check that reports what is still wrong.
func EventuallyNoError(t TB, what string, check func() error) {
	t.Helper()
	if err := Until(context.Background(), check); err != nil {
		t.Fatalf("timed out waiting for %s: %v", what, err)
	}
}
