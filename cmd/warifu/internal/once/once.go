// Package once implements `warifu once`, which runs a command once per event and replays its
// output. Most of its tests need real processes and are in cmd/warifu/e2e.
package once

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
	warifu "github.com/warifu/warifu/sdk/go"
)

// exitAny is the wildcard value of --retry-exit and --answer-exit.
const exitAny = "any"

// Command returns `warifu once`.
func Command(sys *system.System) *cobra.Command {
	var o once
	cmd := &cobra.Command{
		Use:   "once --consumer C --event-id E [flags] -- COMMAND [ARGS...]",
		Short: "Run a command once per event and replay its output to every duplicate",
		Long: `Claims the event, runs the command, and stores its output and exit code. Every
later call for the same event replays them and does not run the command. To run
it again, use a new event ID or delete the record with 'warifu claims forget'.

The command's exit code decides what is stored:

  0          The result is stored as SUCCEEDED.
  75         The command asks for a retry (EX_TEMPFAIL). Warifu releases the claim,
             and the next call runs the command again. See --retry-exit.
  129-192    No result is stored. Shells exit with 128+n when signal n killed a
             step, such as 137 for out of memory. See --answer-exit.
  any other  The result is stored as REJECTED, and the command does not run again.

No result is stored either if a signal kills the command or warifu, or if the
command fails after it was asked to stop. When the lease then expires, the
consumer's policy applies. REGRANT grants the next claim, and HOLD marks the
event as in doubt.

If the server is unavailable when the command exits, warifu resends the outcome
until the lease expires, and then for --complete-timeout. If the outcome is still
not recorded, warifu exits with 74. The effect may have happened. Redeliver the
event, and the consumer's policy applies.

Warifu also retries for --complete-timeout if a release fails, or if the response
to its claim is lost. SIGINT or SIGTERM ends these waits. Warifu then tries for up
to 5s to release the claim. If that fails, or a proxy delivers the claim after
warifu has exited, the consumer's policy applies.

If the claim fails and the consumer fails open, warifu warns and runs the command
without deduplication. It then tries for --complete-timeout to report the run, so
that a redelivery replays it. If that fails, warifu warns, but still exits with the
command's code. Do not redeliver the event, because the command would run again.
If the server is unreachable from the start, warifu cannot learn that policy, and
exits with 75.

In a cron job, set --complete-timeout below the job's interval, so that waiting
processes do not pile up during an outage.

A lease cannot stop a paused process from acting late. The command gets a fencing
token in WARIFU_FENCE. Pass it to the resource that you change, and have the
resource reject lower tokens. The command also gets WARIFU_CONSUMER,
WARIFU_EVENT_ID, WARIFU_ATTEMPT and WARIFU_ATTEMPT_ID.

Warifu renews the lease while the command runs. If the lease is lost, the command
and its descendants get SIGTERM, and SIGKILL 10s later. Warifu forwards SIGTERM,
SIGINT, SIGQUIT and SIGHUP to all of them, and SIGUSR1 and SIGUSR2 to the command
only. If the command exits after one of the first four signals, or without a
result, warifu stops the remaining descendants and kills them 10s after the
signal. Otherwise it leaves background processes running. If they hold the
command's output open, warifu waits up to 10s for it before it stores the result,
and a cat process discards their later output. Under nohup, warifu and the command
ignore SIGHUP.

On Linux, SIGKILL to warifu kills the command but not its descendants, which can
then overlap with the next attempt. On other systems the command also keeps
running, warifu cannot find processes that leave the command's process group, and
on a terminal only the terminal's own signals reach descendants.

Output is streamed, and up to 90 KiB of each stream is stored. A replay prints all
of stdout or none of it. It prints none if stdout was longer, if the result was
not stored or cannot be read, or if an operator resolved the event. It then exits
with 66 if the event succeeded, and with 67 if it failed. Do not run the command
again after either. If stdout goes to /dev/null, warifu exits with the command's
code instead. A longer stderr is cut and ends with a notice, so send logs there.

Have the command write a large output to a file itself. With '> FILE', the shell
empties the file before every call, also before one that cannot refill it.

If stdout cannot be written, warifu still stores the result, and exits with 74.
'warifu exit-codes' lists the exit codes.`,
		Example: `  warifu once --consumer reports --event-id 2027-01-31 -- ./send-report.sh
  warifu once --consumer imports --event-id "$FILE" --lease 1h --retry-exit any -- ./import.sh "$FILE"`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return exit.With(exit.OnceBroken, errors.New("no command to run; put it after --"))
			}
			return nil
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return exit.With(exit.OnceBroken, err) })
	o.sys = sys
	o.client.Bind(sys, cmd)
	o.client.BindWorker(cmd)
	cmd.Flags().SetInterspersed(false) // flags after COMMAND belong to it
	cmd.Flags().StringVar(&o.event.Consumer, "consumer", "", "name of the consumer that handles the event (required)")
	cmd.Flags().StringVar(&o.event.ID, "event-id", "", "event ID, which must be the same on every redelivery (required)")
	cmd.Flags().DurationVar(&o.lease, "lease", 0, "lease duration (default: the consumer's)")
	cmd.Flags().DurationVar(&o.wait, "wait", 0, "how long to wait for another attempt to finish, at most 30s")
	cmd.Flags().DurationVar(&o.completeTimeout, "complete-timeout", 10*time.Minute, "how long to retry a claim, release or report in an outage, and an outcome after the lease has expired")
	cmd.Flags().StringArrayVar(&o.digests, "digest", nil, "digest of the event's content, as `SCHEME:HEX`; repeatable")
	cmd.Flags().StringVar(&o.eventTime, "event-time", "", "`time` at which the event was created, such as 2027-01-31T12:00:00Z")
	cmd.Flags().StringSliceVar(&o.retryExit, "retry-exit", []string{"75"}, "exit `codes` that ask for a retry, or \"any\" for all except 0")
	cmd.Flags().StringSliceVar(&o.answerExit, "answer-exit", nil, "exit `codes` in 129-192 to store as a result, or \"any\" for all of them")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		o.argv = args
		return o.withDefaultExitCode(o.run(cmd.Context()))
	}
	return cmd
}

type once struct {
	sys       *system.System
	client    client.Flags
	event     warifu.Event
	lease     time.Duration
	wait      time.Duration
	digests   []string
	eventTime string
	retryExit []string
	// answerExit lists codes in 129-192 to store as results instead of treating as signals.
	answerExit []string
	argv       []string

	completeTimeout time.Duration

	child child
	grant *warifu.Grant // nil until the handler is called
	// releaseCause is the handler's error, if it asked the client to release the grant.
	releaseCause error
	// outputErr is set if the command's output could not be passed on.
	outputErr error
}

func (o *once) run(ctx context.Context) error {
	if err := o.parseFlags(); err != nil {
		return exit.With(exit.OnceBroken, err)
	}
	path, err := lookPath(o.argv[0])
	if err != nil {
		return err
	}
	client, err := o.client.SDK()
	if err != nil {
		return exit.With(exit.OnceBroken, err)
	}
	o.child.sys, o.child.path, o.child.argv, o.child.hasNoResult = o.sys, path, o.argv, o.hasNoResult
	ctx, releaseSignals := o.child.forwardSignals(ctx)
	defer releaseSignals()
	result, err := o.do(ctx, client)
	if sig, ok := errors.AsType[signalledError](context.Cause(ctx)); ok {
		err = exit.With(exit.Signalled+int(sig.signal), fmt.Errorf("not run: %w", sig))
	} else {
		err = o.finish(result, err)
	}
	o.closeClient(client)
	return err
}

// parseFlags validates the flags and fills in o.event. It reports all errors together.
func (o *once) parseFlags() error {
	var errs []error
	if o.event.Consumer == "" {
		errs = append(errs, errors.New("--consumer is required"))
	}
	if o.event.ID == "" {
		errs = append(errs, errors.New("--event-id is required"))
	}
	if o.completeTimeout < 0 {
		errs = append(errs, errors.New("--complete-timeout must not be negative"))
	}
	for _, text := range o.digests {
		scheme, value, ok := cutLast(text, ":")
		sum, err := hex.DecodeString(value)
		if !ok || scheme == "" || err != nil || len(sum) == 0 {
			errs = append(errs, fmt.Errorf("--digest %q is not SCHEME:HEX", text))
			continue
		}
		o.event.Digests = append(o.event.Digests, warifu.Digest{Scheme: scheme, Value: sum})
	}
	if o.eventTime != "" {
		t, err := input.Time(o.eventTime)
		if err != nil {
			errs = append(errs, fmt.Errorf("--event-time: %w", err))
		}
		o.event.Time = t
	}
	for _, code := range o.retryExit {
		if !validExit(code, 1, 255) {
			errs = append(errs, fmt.Errorf("--retry-exit %q is not 1-255 or %q", code, exitAny))
		}
	}
	for _, code := range o.answerExit {
		if !validExit(code, exit.Signalled+1, exit.Signalled+signalMax) {
			errs = append(errs, fmt.Errorf("--answer-exit %q is not 129-192 or %q", code, exitAny))
		}
	}
	return errors.Join(errs...)
}

func cutLast(s, sep string) (before, after string, found bool) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):], true
	}
	return s, "", false
}

// lookPath finds the command's executable. It runs before the claim, so that the event stays
// unclaimed if the command is missing.
func lookPath(name string) (string, error) {
	path, err := exec.LookPath(name)
	switch {
	case err == nil:
		return path, nil
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return "", exit.With(exit.OnceNotFound, err)
	default:
		return "", exit.With(exit.OnceNotExecutable, err)
	}
}

// withDefaultExitCode gives exit.OnceBroken to an error without a code. The usual default of 1
// would be mistaken for the command's own exit code.
func (o *once) withDefaultExitCode(err error) error {
	if _, coded := errors.AsType[*exit.Error](err); err == nil || coded {
		return err
	}
	return exit.With(exit.OnceBroken, err)
}

func (o *once) options() []warifu.ClaimOption {
	var opts []warifu.ClaimOption
	if o.lease != 0 {
		opts = append(opts, warifu.WithLease(o.lease))
	}
	if o.wait != 0 {
		opts = append(opts, warifu.WithWait(o.wait))
	}
	return opts
}
