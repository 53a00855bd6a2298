// Package exit defines the program's exit codes and the errors that carry them.
package exit

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"
)

// Exit codes are a stable interface. [Help] documents each of them.
const (
	OK           = 0
	Failed       = 1
	Usage        = 2
	Unavailable  = 3
	Denied       = 4
	NotFound     = 5
	Schema       = 6 // the database needs a migration
	Conflict     = 7
	Quota        = 8
	Precondition = 9
	Declined     = 10 // the user did not confirm the change
	Store        = 70 // EX_SOFTWARE: a disk error stopped the server

	// Codes of `warifu once`, which otherwise exits with its command's code.
	OnceRefused           = 65  // EX_DATAERR: not run because of MISMATCH, IN_DOUBT or TOO_OLD
	OnceSucceededNoOutput = 66  // EX_NOINPUT: the event succeeded earlier, and its stdout cannot be replayed
	OnceFailedNoOutput    = 67  // likewise, but it failed
	OnceUnrecorded        = 74  // EX_IOERR: the command ran, but its outcome was not recorded
	OnceLater             = 75  // EX_TEMPFAIL: not run, or the command requested a retry
	OnceBroken            = 125 // `once` itself failed before running the command, as in env(1)
	OnceNotExecutable     = 126
	OnceNotFound          = 127
	Signalled             = 128 // plus the signal number
)

// Help is the text of `warifu help exit-codes`.
const Help = `  0      success
  1      the operation failed
  2      invalid flag, argument, environment variable or configuration
  3      the server or its database is unavailable; retry later
  4      the API key is missing or invalid, or lacks a permission
  5      the event, tenant, consumer, key, finding or context was not found,
         or nothing matched an erasure, export or claim file
  6      the database schema is too old; run 'warifu migrate up'
         (serve, dev, conformance, keys bootstrap, migrate status)
  7      conflict: the object has changed since it was read, or already exists
  8      a quota is exceeded
  9      a precondition failed; the error message names it
  10     the change was not confirmed, and nothing was changed
  70     the server stopped because of a disk error; see its log
  128+n  terminated by signal n, or immediately by a second signal

'warifu once' exits with the command's own code, whether it ran the command or
replayed it, or with one of these:

  65     not run: the decision was MISMATCH, IN_DOUBT or TOO_OLD, which an
         operator must investigate
  66     the event has already succeeded, but its stdout cannot be replayed in
         full, so none is printed. Do not run the command again
  67     as 66, but the event has already failed
  74     the command ran, but its outcome was not recorded, because the lease
         was lost or the server was unavailable. The effect may have happened.
         Also used if the outcome was recorded, but stdout could not be written.
         Redeliver the event; its record and the consumer's policy decide
  75     another attempt holds the lease, the server is unavailable, or the
         command asked for a retry; redeliver the event
  125    not run: 'warifu once' itself failed, for example on an invalid API key
  126    the command is not executable
  127    the command was not found
  128+n  signal n terminated the command, one of its steps, or 'warifu once';
         no result is stored, except with --answer-exit
`

// Error is an error that carries an exit code.
type Error struct {
	code int
	err  error // nil if there is no message to print
}

func (e *Error) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e *Error) Unwrap() error { return e.err }

// With attaches an exit code to err. If err is nil, Report prints nothing.
func With(code int, err error) error { return &Error{code: code, err: err} }

// Usagef formats an error with the exit code Usage.
func Usagef(format string, args ...any) error {
	return With(Usage, fmt.Errorf(format, args...))
}

// Report prints err, prefixed with the command's name, and returns its exit code.
func Report(stderr io.Writer, command string, err error) int {
	if err == nil {
		return OK
	}
	code := Failed
	if coded, ok := errors.AsType[*Error](err); ok {
		code = coded.code
		if coded.err == nil {
			return code
		}
	}
	_, _ = fmt.Fprintf(stderr, "%s: %v\n", command, err)
	if code == Usage {
		_, _ = fmt.Fprintf(stderr, "Run '%s --help' for usage.\n", command)
	}
	return code
}

// CodeOf returns the exit code that err carries, or Failed if it has none.
func CodeOf(err error) int {
	if coded, ok := errors.AsType[*Error](err); ok {
		return coded.code
	}
	return Failed
}

// CodeOfProcess returns the code that a shell would report: 128+n for signal n.
func CodeOfProcess(state *os.ProcessState) int {
	if status, ok := state.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return Signalled + int(status.Signal())
	}
	return state.ExitCode()
}

// BySignal ends the process by a signal that it has stopped catching. An exit code would not do,
// because a shell continues a script unless the signal itself ended the command.
func BySignal(sig os.Signal) {
	if self, err := os.FindProcess(os.Getpid()); err == nil && self.Signal(sig) == nil {
		time.Sleep(time.Second) // the signal arrives asynchronously
	}
	number, _ := sig.(syscall.Signal)
	os.Exit(Signalled + int(number))
}
