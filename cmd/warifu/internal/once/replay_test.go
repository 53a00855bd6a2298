package once

import (
	"bytes"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	warifu "github.com/warifu/warifu/sdk/go"
)

// storedRun returns the record of a command that exited with code.
func storedRun(code, body string) warifu.Stored {
	s := warifu.Stored{Outcome: warifu.Rejected, ContentType: onceContentType, Metadata: map[string]string{exitCodeName: code}, Body: []byte(body)}
	if code == "0" {
		s.Outcome = warifu.Succeeded
	}
	return s
}

func replayTo(stdout, stderr io.Writer, stored warifu.Stored) int {
	o := once{sys: &system.System{Stdout: stdout, Stderr: stderr}}
	if err := o.exitWithStored(stored, false); err != nil {
		return exit.CodeOf(err)
	}
	return exit.OK
}

func TestReplayWithoutTheWholeOutputPrintsNoneAndHasItsOwnCode(t *testing.T) {
	t.Parallel()
	type row struct {
		stored warifu.Stored
		// The exit codes if stdout is kept, and if it goes to the null device.
		kept, discarded int
	}
	const cut = `{"stdout":"cGFydA==","stderr":null,"stdout_bytes_cut":7}` // the format of 0.2.0
	rows := map[string]row{
		"cut":               {storedRun("0", cut), exit.OnceSucceededNoOutput, 0},
		"cut failure":       {storedRun("1", cut), exit.OnceFailedNoOutput, 1},
		"invalid body":      {storedRun("0", `{"stdout":"cGFy`), exit.OnceSucceededNoOutput, 0},
		"empty body":        {storedRun("0", ""), exit.OnceSucceededNoOutput, 0},
		"operator's result": {warifu.Stored{Outcome: warifu.Succeeded, Body: []byte("paid")}, exit.OnceSucceededNoOutput, 0},
	}
	for why := warifu.TooLarge; why <= warifu.RanUnprotected; why++ {
		success, failure := storedRun("0", ""), storedRun("3", "")
		success.Omitted, failure.Omitted = why, why
		rows[why.String()] = row{success, exit.OnceSucceededNoOutput, 0}
		rows[why.String()+" failure"] = row{failure, exit.OnceFailedNoOutput, 3}
		success.Metadata, failure.Metadata = nil, nil
		rows[why.String()+" without metadata"] = row{success, exit.OnceSucceededNoOutput, 0}
		failure.ContentType = ""
		rows[why.String()+" failure with only its outcome"] = row{failure, exit.OnceFailedNoOutput, exit.OnceFailedNoOutput}
	}
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = null.Close() }()
	for name, r := range rows {
		var stdout bytes.Buffer
		if code := replayTo(&stdout, io.Discard, r.stored); code != r.kept || stdout.Len() > 0 {
			t.Errorf("%s: exit code %d and stdout %q, want %d and none", name, code, &stdout, r.kept)
		}
		if code := replayTo(null, io.Discard, r.stored); code != r.discarded {
			t.Errorf("%s: exit code %d with stdout discarded, want %d", name, code, r.discarded)
		}
	}
}

func TestReplayMarksACutInStderrAndKeepsTheExitCode(t *testing.T) {
	t.Parallel()
	var stdout, stderr bytes.Buffer
	code := replayTo(&stdout, &stderr, storedRun("0", `{"stdout":"b3V0","stderr":"bG9n","stderr_bytes_cut":4321}`))
	if code != 0 || stdout.String() != "out" || !strings.HasPrefix(stderr.String(), "log\n") || !strings.Contains(stderr.String(), "4321") {
		t.Errorf("exit code %d, stdout %q, stderr %q; want 0, all of stdout, and the size of the cut after stderr", code, &stdout, &stderr)
	}
}

type failingWriter struct{ err error }

func (w failingWriter) Write([]byte) (int, error) { return 0, w.err }

func TestReplayReportsAFailedWriteUnlessTheReaderHasLeft(t *testing.T) {
	t.Parallel()
	for _, r := range []struct {
		code string
		err  error
		want int
	}{
		{"0", syscall.ENOSPC, exit.OnceUnrecorded}, {"1", syscall.ENOSPC, exit.OnceUnrecorded},
		{"0", syscall.EPIPE, 0}, {"1", syscall.EPIPE, 1},
	} {
		if got := replayTo(failingWriter{r.err}, io.Discard, storedRun(r.code, `{"stdout":"b3V0"}`)); got != r.want {
			t.Errorf("stored code %s, %v: exit code %d, want %d", r.code, r.err, got, r.want)
		}
	}
}
