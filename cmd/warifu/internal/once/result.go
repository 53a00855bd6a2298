package once

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"syscall"

	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	warifu "github.com/warifu/warifu/sdk/go"
)

// onceContentType is the media type of the result that `warifu once` stores for a command.
const onceContentType = "application/vnd.warifu.once+json"

// exitCodeName is the key of the exit code in a completion's metadata, which is stored even if the
// command's output is too large.
const exitCodeName = "exit-code"

// onceResult is the stored output of a command. Bytes are base64 in JSON.
type onceResult struct {
	Stdout    []byte `json:"stdout"`
	Stderr    []byte `json:"stderr"`
	StdoutCut int64  `json:"stdout_bytes_cut,omitempty"`
	StderrCut int64  `json:"stderr_bytes_cut,omitempty"`
}

// interruptedError means that the command was killed or stopped, so its effect is unknown. The
// lease is left to expire, and the consumer's policy then applies.
type interruptedError struct {
	how  string
	code int // 128 plus the signal number
}

func (e interruptedError) Error() string { return fmt.Sprintf("the command %s", e.how) }

// retryRequestedError means that the command exited with a --retry-exit code.
type retryRequestedError struct{ code int }

func (e retryRequestedError) Error() string {
	return fmt.Sprintf("the command asked for a retry (exit code %d)", e.code)
}

// notStartedError means that the command failed to start after the claim was granted.
type notStartedError struct{ cause error }

func (e notStartedError) Error() string { return e.cause.Error() }

func (e notStartedError) Unwrap() error { return e.cause }

// handle is the handler for Client.Do. It runs the command, and without a result or after a stop
// signal also stops the processes that the command left behind.
func (o *once) handle(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
	o.grant = &g
	if g.Unprotected {
		output.Row(o.sys.Stderr, "warifu once: the claim failed and the consumer fails open, so the command runs without deduplication")
	}
	r, err := o.child.run(ctx, &g)
	switch {
	case err != nil && o.child.hasStarted():
		return warifu.Completion{}, err
	case err != nil:
		o.releaseCause = warifu.Retryable(notStartedError{err}) // nothing ran, so release the claim
		return warifu.Completion{}, o.releaseCause
	}
	o.outputErr = r.stdout.err
	done, err := o.classifyExit(r)
	if warifu.IsRetryable(err) {
		o.releaseCause = err
	}
	if o.hasNoResult(r.state) || r.stopSignal != 0 {
		o.child.stopDescendants()
	}
	return done, err
}

// hasNoResult reports whether the command was killed or asked for a retry.
func (o *once) hasNoResult(state *os.ProcessState) bool {
	_, err := o.classifyExit(&childResult{state: state})
	_, interrupted := errors.AsType[interruptedError](err)
	return interrupted || warifu.IsRetryable(err)
}

func (o *once) classifyExit(r *childResult) (warifu.Completion, error) {
	code := exit.CodeOfProcess(r.state)
	switch {
	case !r.state.Exited():
		return warifu.Completion{}, interruptedError{"was terminated by a signal", code}
	case code != 0 && listsExit(o.retryExit, code):
		return warifu.Completion{}, warifu.Retryable(retryRequestedError{code})
	case code != 0 && r.stopSignal != 0: // the stop signal may have caused the failure, so do not store it
		return warifu.Completion{}, interruptedError{fmt.Sprintf("was asked to stop and exited with code %d", code), exit.Signalled + int(r.stopSignal)}
	case o.isSignalCode(code):
		return warifu.Completion{}, interruptedError{fmt.Sprintf("exited with code %d, which means that %s terminated one of its steps", code, signalName(code)), code}
	}
	done, err := r.completion(code)
	if err != nil {
		return warifu.Completion{}, err
	}
	if code != 0 {
		return warifu.Completion{}, warifu.Reject(done)
	}
	return done, nil
}

func listsExit(list []string, code int) bool {
	return slices.ContainsFunc(list, func(text string) bool { return validExit(text, code, code) })
}

const signalMax = 64

// isSignalCode reports whether code means that a signal killed the command. A shell exits with
// 128+n for signal n, such as 137 after an out-of-memory kill. Such a code is not stored, because
// every retry would replay that transient failure. Codes listed in --answer-exit do not count.
func (o *once) isSignalCode(code int) bool {
	return code > exit.Signalled && code <= exit.Signalled+signalMax && !listsExit(o.answerExit, code)
}

func signalName(code int) string {
	n := code - exit.Signalled
	return fmt.Sprintf("signal %d (%s)", n, syscall.Signal(n))
}

func validExit(text string, low, high int) bool {
	code, err := strconv.Atoi(text)
	return text == exitAny || (err == nil && code >= low && code <= high)
}

func (r *childResult) completion(code int) (warifu.Completion, error) {
	body, err := json.Marshal(onceResult{
		Stdout: r.stdout.kept, StdoutCut: r.stdout.dropped, Stderr: r.stderr.kept, StderrCut: r.stderr.dropped,
	})
	if err != nil {
		return warifu.Completion{}, fmt.Errorf("store the output: %w", err)
	}
	return warifu.Completion{
		Body: body, ContentType: onceContentType,
		Metadata: map[string]string{exitCodeName: strconv.Itoa(code)},
	}, nil
}

// finish turns the result of Client.Do into this process's output and exit code.
func (o *once) finish(result warifu.Result, err error) error {
	if rejected, ok := errors.AsType[*warifu.RejectedError](err); ok {
		return o.exitWithStored(rejected.Stored, !result.Replayed)
	}
	if err == nil {
		return o.exitWithStored(result.Stored, !result.Replayed)
	}
	if e, ok := errors.AsType[interruptedError](err); ok && !client.IsAny(err, warifu.ErrLeaseLost, warifu.ErrStale) {
		return exit.With(e.code, fmt.Errorf("%w; no result is stored, and the consumer's policy applies when the lease expires", e))
	}
	if e, ok := errors.AsType[retryRequestedError](err); ok {
		return e.finish(err)
	}
	if e, ok := errors.AsType[notStartedError](err); ok {
		return exit.With(exit.OnceNotExecutable, e.cause)
	}
	switch {
	case result.Applied || o.child.hasStarted(): // tested first, so that a command that ran is never reported as not run
		return exit.With(exit.OnceUnrecorded, fmt.Errorf("the command ran, but its outcome is not recorded: %w", err))
	case client.IsAny(err, warifu.ErrMismatch, warifu.ErrInDoubt, warifu.ErrTooOld):
		return exit.With(exit.OnceRefused, fmt.Errorf("not run: %w", err))
	case client.IsAny(err, warifu.ErrInProgress, warifu.ErrUnavailable, warifu.ErrOverloaded, warifu.ErrQuotaExceeded, warifu.ErrOutcomeUnknown,
		warifu.ErrUnprotected, warifu.ErrStale, warifu.ErrLeaseLost):
		return exit.With(exit.OnceLater, err)
	}
	return exit.With(exit.OnceBroken, err)
}

// finish exits with OnceLater. It adds a message only if releasing the claim failed.
func (e retryRequestedError) finish(err error) error {
	if failed, ok := errors.AsType[*warifu.Error](err); ok {
		return exit.With(exit.OnceLater, fmt.Errorf("%w; releasing the claim failed, so the consumer's policy applies when the lease expires: %w", e, failed))
	}
	return exit.With(exit.OnceLater, nil)
}

// exitWithStored returns the stored exit code, and replays the output unless ranNow is set.
func (o *once) exitWithStored(stored warifu.Stored, ranNow bool) error {
	r, err := replayOf(&stored)
	if err != nil {
		return exit.With(exit.OnceRefused, err)
	}
	if !ranNow {
		o.outputErr = r.print(o.sys.Stdout, o.sys.Stderr)
	}
	switch {
	case o.outputErr != nil:
		return exit.With(exit.OnceUnrecorded, fmt.Errorf("the command exited with code %d and will not run again, but its output is incomplete: %w", r.code, o.outputErr))
	case ranNow:
		return commandExit(r.code)
	case r.missing == "":
		o.announceReplay()
	}
	return r.exit(isNullDevice(o.sys.Stdout))
}

// announceReplay tells the user that the output was replayed, and how to run the command again. It
// writes only to a terminal, so that scripts get exactly the stored output.
func (o *once) announceReplay() {
	if !system.IsTerminal(o.sys.Stderr) {
		return
	}
	forget := "  warifu claims forget --reason 'run again'"
	for _, name := range []string{"context", "url", "api-key-file", "ca-file", "client-cert-file", "client-key-file"} {
		if f := o.client.Cmd.Flags().Lookup(name); f.Changed {
			forget += " --" + name + " " + output.ShellWord(f.Value.String())
		}
	}
	forget += " -- " + output.ShellWord(output.Plain(o.event.Consumer)) + " " + output.ShellWord(output.Plain(o.event.ID))
	output.Row(o.sys.Stderr, "warifu once: replayed the stored result; the command did not run. To run it again, use a new --event-id or run:")
	output.Row(o.sys.Stderr, forget)
}
