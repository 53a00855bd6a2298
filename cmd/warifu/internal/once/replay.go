package once

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"syscall"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	warifu "github.com/warifu/warifu/sdk/go"
)

// codeUnknown stands for the exit code of a failed command whose metadata is lost.
const codeUnknown = -1

// replay is what a completed event can reproduce of its command.
type replay struct {
	code int
	// stdout is whole or absent, because the reader of a pipe would act on a part of it.
	stdout, stderr []byte
	stderrCut      int64
	// missing says why stdout is absent, or is empty if stdout is whole.
	missing string
}

// replayOf returns an error if the record holds a result that is not a command's.
func replayOf(stored *warifu.Stored) (replay, error) {
	recorded, hasCode := stored.Metadata[exitCodeName]
	code, err := strconv.Atoi(recorded)
	ours, omitted := stored.ContentType == onceContentType, stored.Omitted != warifu.NotOmitted
	r := replay{code: code}
	if omitted {
		r.missing = fmt.Sprintf("its output is not available (%s)", stored.Omitted)
	}
	switch {
	case !hasCode && omitted: // the metadata can be lost with the body
		if stored.Outcome != warifu.Succeeded {
			r.code = codeUnknown
		}
	case !hasCode && !ours && stored.Outcome == warifu.Succeeded:
		r.missing = "an operator or another client completed it, so it has no output"
	case err != nil || code < 0 || code > 255 || !ours:
		return replay{}, fmt.Errorf("not run: the event was completed by a client other than 'warifu once' (%s, content type %s)",
			stored.Outcome, output.OrDash(output.Plain(stored.ContentType)))
	case !omitted:
		r.decode(stored.Body)
	}
	return r, nil
}

func (r *replay) decode(body []byte) {
	var result onceResult
	if err := json.Unmarshal(body, &result); err != nil {
		r.missing = fmt.Sprintf("its stored output is invalid (%v)", err)
		return
	}
	r.stderr, r.stderrCut = result.Stderr, result.StderrCut
	if result.StdoutCut != 0 {
		r.missing = fmt.Sprintf("its %d bytes of output were more than the %d that are stored", int64(len(result.Stdout))+result.StdoutCut, len(result.Stdout))
		return
	}
	r.stdout = result.Stdout
}

// exit returns the command's own code only if the caller loses no output. The other codes differ
// from those that mean "not run" or "redeliver", so that no caller repeats the effect.
func (r *replay) exit(stdoutDiscarded bool) error {
	const advice = "do not run the command again; to accept a replay without output, redirect stdout to " + os.DevNull
	switch {
	case r.code == codeUnknown:
		return exit.With(exit.OnceFailedNoOutput, fmt.Errorf("the event has already failed with an unknown exit code, and %s; do not run the command again", r.missing))
	case r.missing == "" || stdoutDiscarded:
		return commandExit(r.code)
	case r.code == 0:
		return exit.With(exit.OnceSucceededNoOutput, fmt.Errorf("the event has already succeeded, but %s; %s", r.missing, advice))
	}
	return exit.With(exit.OnceFailedNoOutput, fmt.Errorf("the event has already failed with exit code %d, and %s; %s", r.code, r.missing, advice))
}

// print writes the stored streams and returns the error of stdout. It marks a cut in stderr itself,
// so that one cannot pass as complete.
func (r *replay) print(stdout, stderr io.Writer) (err error) {
	if len(r.stdout) > 0 {
		_, err = stdout.Write(r.stdout)
	}
	_, _ = stderr.Write(r.stderr)
	if r.stderrCut != 0 {
		_, _ = fmt.Fprintf(stderr, "\nwarifu once: %d more bytes of stderr were not stored\n", r.stderrCut)
	}
	if errors.Is(err, syscall.EPIPE) { // the reader has all that it wants
		return nil
	}
	return err
}

func commandExit(code int) error {
	if code == 0 {
		return nil
	}
	return exit.With(code, nil)
}

func isNullDevice(w io.Writer) bool {
	file, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := file.Stat()
	null, nullErr := os.Stat(os.DevNull)
	return err == nil && nullErr == nil && os.SameFile(info, null)
}
