package once

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/cmd/warifu/internal/output"
	warifu "github.com/warifu/warifu/sdk/go"
)

// An unprotected run has no record until the client reports it, so a redelivery would run the
// command again. The exit code stays the command's even if the report fails, because every code of
// warifu's own that fits asks the caller to redeliver the event.

const unreportedWarning = "warifu once: warning: the command ran without deduplication, and the run is not recorded; a redelivery of the event runs it again"

var errUnreported = fmt.Errorf("the run is not recorded yet: %w", warifu.ErrUnavailable)

// awaitReport waits while the client resends the report of a finished run in the background.
func (o *once) awaitReport(ctx context.Context, remote *warifu.Client) {
	reported := func(context.Context) error {
		if remote.Unprotected().Waiting > 0 {
			return errUnreported
		}
		return nil
	}
	if err := reported(ctx); err != nil {
		_ = o.resend(ctx, "reporting the unprotected run", err, reported) // Close tries once more, and returns the cause
	}
}

// announceReport tells the user if the server's answer to the report needs attention.
func (o *once) announceReport(answer warifu.Settlement) {
	switch answer {
	case warifu.NotSettled:
		output.Row(o.sys.Stderr, unreportedWarning+": the server rejected the report")
	case warifu.RanTwice, warifu.RunConflict, warifu.MayRunTwice, warifu.CannotTell:
		output.Row(o.sys.Stderr, fmt.Sprintf("warifu once: warning: the unprotected run was reported as %s; see 'warifu findings unprotected'", answer))
	case warifu.RunCompleted, warifu.RunUnchanged, warifu.RunRecorded, warifu.UnknownRun:
	}
}

// closeClient only prints an error, which does not change the exit code.
func (o *once) closeClient(remote *warifu.Client) {
	err := remote.Close()
	for answer := range remote.Unprotected().Settled {
		o.announceReport(answer)
	}
	switch unreported, ok := errors.AsType[*warifu.JournaledError](err); {
	case ok && unreported.Unwrap() != nil: // its own text names options that only the SDK has
		output.Row(o.sys.Stderr, fmt.Sprintf("%s: %v", unreportedWarning, unreported.Unwrap()))
	case ok:
		output.Row(o.sys.Stderr, unreportedWarning)
	case err != nil:
		output.Row(o.sys.Stderr, fmt.Sprintf("warifu once: %v", err))
	}
}
