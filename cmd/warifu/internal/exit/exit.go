// Package exit defines the program's exit codes and the errors that carry them.
package exit

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
)

// Exit codes. They are part of the interface: `warifu help exit-codes`.
const (
	OK           = 0
	Failed       = 1  // the work was tried and failed
	Usage        = 2  // a flag, an argument, a variable or the configuration is wrong
	Unavailable  = 3  // the server, or its database, cannot be reached or cannot answer; try again
	Denied       = 4  // the API key is missing, wrong, or not allowed to do this
	NotFound     = 5  // nothing is stored of this key, or there is no such tenant, consumer, key, finding or context
	Schema       = 6  // the database's schema is older than this program needs; `warifu migrate up`
	Conflict     = 7  // it has changed since it was looked at, or exists already; look again
	Quota        = 8  // a quota is used up
	Precondition = 9  // the installation, or what it keeps, does not allow this now; the text says what would
	Declined     = 10 // a confirmation was needed and not given; nothing was changed
	Store        = 70 // EX_SOFTWARE: a server ended at once because its disk failed

	// Only `once`, where every other code is the command's own.
	OnceRefused       = 65  // EX_DATAERR: MISMATCH, IN_DOUBT, TOO_OLD: not run, look at it
	OnceUnrecorded    = 74  // EX_IOERR: run, and the outcome is not recorded; deliver again, never take it for not run
	OnceLater         = 75  // EX_TEMPFAIL: not run, or the command said so; deliver again later
	OnceBroken        = 125 // once itself failed, as env(1) and timeout(1) say it, and has not run the command
	OnceNotExecutable = 126 // the command cannot be executed
	OnceNotFound      = 127 // there is no such command
	Signalled         = 128 // + the signal's number
)

// Help is the text of `warifu help exit-codes`.
const Help = `  0      success
  1      the operation failed
  2      invalid flag, argument, environment variable or configuration
  3      the server or its database is unavailable; retry later
  4      the API key is missing or invalid, or lacks a permission
  5      the event, tenant, consumer, key, finding or context was not found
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
  74     the command ran, but its outcome was not recorded, because the lease
         was lost or the server was unavailable. The effect may have happened.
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
	err  error // nil: everything has been said already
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
	// Nothing is left to be done when stderr itself cannot be written to.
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
