package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// startOnce starts `warifu once` for event "e" of consumer "c", with a shell script as its command.
// `warifu once` claims the event, runs the command, and stores its output and exit code for replays.
func (f *workDir) startOnce(flags []string, script string) *process {
	f.t.Helper()
	args := append([]string{"once", "--consumer", "c", "--event-id", "e"}, flags...)
	return f.start(append(args, "--", "sh", "-c", script)...)
}

// A command that ran must never be reported as one that did not. Exit code 75 asks for a retry,
// so `warifu once` releases the claim instead of completing it.
func TestOnceReportsThatTheCommandRanIfRecordingFails(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		commandExit, wantCode int
		wantStderr            string
	}{
		"KeyRevokedBeforeCompletion": {0, exit.OnceUnrecorded, unrecordedMessage},
		"KeyRevokedBeforeRelease":    {75, exit.OnceLater, "releasing the claim failed"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, server := newTenantWorkDir(t)
			wrong := "Bearer " + f.wrongKey()
			var revoked atomic.Bool
			f.setenv("WARIFU_URL=" + startRewritingProxy(t, server.url, func(r *http.Request) {
				if revoked.Load() {
					r.Header.Set("Authorization", wrong)
				}
			}))
			got := f.oncePausedMidway(c.commandExit, func(string) { revoked.Store(true) })
			got.Want(t, c.wantCode, "effect", c.wantStderr)
			got.Want(t, c.wantCode, "effect", "API key")
			f.warifu("claims", "get", "c", "e", "--url", server.url).Want(t, 0, "IN_PROGRESS", "")
		})
	}
	// While the command runs, the test completes the same attempt with an empty result.
	t.Run("AnotherResultIsStored", func(t *testing.T) {
		t.Parallel()
		f, server := newTenantWorkDir(t)
		got := f.oncePausedMidway(0, func(output string) {
			words := strings.Fields(output)
			done := map[string]any{
				"consumer": "c", "eventId": "e", "attemptId": words[1], "fence": words[2],
				"completion": map[string]any{"outcome": "OUTCOME_SUCCEEDED"},
			}
			if got := server.call("Complete", done); got.Status != "STATUS_OK" {
				t.Errorf("completion by the test = %+v, want STATUS_OK", got)
			}
		})
		got.Want(t, exit.OnceUnrecorded, "effect", unrecordedMessage)
		got.Want(t, exit.OnceUnrecorded, "effect", "different result")
	})
}

// A proxy drops every Complete call, until it recovers, --complete-timeout passes or a signal arrives.
func TestOnceRetriesCompletionUntilRecoveryTimeoutOrSignal(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: waits for leases to expire")
	}
	t.Parallel()
	for _, end := range []string{"recovery", "timeout", "signal"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			f, server := newTenantWorkDir(t)
			var recovered atomic.Bool
			f.setenv("WARIFU_URL=" + startRewritingProxy(t, server.url, func(r *http.Request) {
				if strings.HasSuffix(r.URL.Path, "Complete") && !recovered.Load() {
					panic(http.ErrAbortHandler)
				}
			}))
			flags := []string{"--lease", "3s"}
			if end == "timeout" {
				flags = append(flags, "--complete-timeout", "1ms")
			}
			p := f.startOnce(flags, "echo effect; exit 3")
			p.awaitText(p.Stderr, "--complete-timeout") // the notice that it is retrying
			want := exit.OnceUnrecorded
			switch end {
			case "recovery":
				var record struct{ LeaseUntil time.Time }
				f.warifu("claims", "get", "c", "e", "-o", "json").Decode(t, &record)
				poll.Eventually(t, "the lease expires", func() bool { return time.Now().After(record.LeaseUntil) })
				recovered.Store(true)
				want = 3 // the command's own exit code
			case "signal":
				p.MustSignal(t, syscall.SIGTERM)
			}
			if code := p.wait(); code != want {
				t.Fatalf("exit code %d, want %d: %s", code, want, p.Stderr())
			}
			if recovered.Load() {
				f.once("e", nil, "echo again").Want(t, 3, "effect", "")
			}
		})
	}
}

const unrecordedMessage = "the command ran, but its outcome is not recorded"

// oncePausedMidway runs a command that prints "effect ATTEMPT_ID FENCE", waits until meanwhile
// has returned, and exits with code.
func (f *workDir) oncePausedMidway(code int, meanwhile func(output string)) clitest.Outcome {
	f.t.Helper()
	if err := syscall.Mkfifo(f.path("go"), 0o600); err != nil {
		f.t.Fatal(err)
	}
	p := f.startOnce(nil, "echo effect $WARIFU_ATTEMPT_ID $WARIFU_FENCE; read line < go; exit "+strconv.Itoa(code))
	meanwhile(p.awaitText(p.Stdout, "\n"))
	f.sh("echo > go")
	exitCode := p.wait()
	return clitest.Outcome{Stdout: p.Stdout(), Stderr: p.Stderr(), Code: exitCode}
}

// startRewritingProxy returns the URL of a proxy that calls change on each request.
func startRewritingProxy(t *testing.T, to string, change func(*http.Request)) string {
	t.Helper()
	target, err := url.Parse(to)
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{DisableKeepAlives: true}
	proxy := httptest.NewServer(&httputil.ReverseProxy{Transport: transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		change(r.Out)
	}})
	t.Cleanup(proxy.Close)
	return proxy.URL
}
