package e2e

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// newDevWorkDir starts a dedicated `warifu dev` and points the directory's commands at it.
func newDevWorkDir(t *testing.T) (*workDir, *process) {
	t.Helper()
	f := newWorkDir(t)
	server := f.startDev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY_FILE="+f.path(teamKeyFile))
	return f, server
}

// once runs a shell script under `warifu once` for consumer "c". Each run adds a line to ./ran.
// `warifu once` claims the event, runs the command, and replays its output and exit code to duplicates.
func (f *workDir) once(event string, flags []string, script string) clitest.Outcome {
	f.t.Helper()
	args := append([]string{"once", "--consumer", "c", "--event-id", event}, flags...)
	return f.spawn(append(args, "--", "sh", "-c", "echo ran >> ran; "+script)...)
}

func (f *workDir) runs() int {
	f.t.Helper()
	b, err := os.ReadFile(f.path("ran"))
	if os.IsNotExist(err) {
		return 0
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return strings.Count(string(b), "ran")
}

func (f *workDir) wantRuns(n int) {
	f.t.Helper()
	if got := f.runs(); got != n {
		f.t.Fatalf("the command ran %d times, want %d", got, n)
	}
}

func TestOnceRunsOnceAndReplaysOutputAndExitCode(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, script, stdout, stderr string
		code                         int
		outcome                      string
	}{
		{"Success", "echo out; echo err >&2", "out\n", "err\n", 0, "SUCCEEDED"},
		{"Failure", "echo out; echo err >&2; exit 3", "out\n", "err\n", 3, "REJECTED"},
		{"Silence", "exit 0", "", "", 0, "SUCCEEDED"},
		{"NoNewline", "printf out", "out", "", 0, "SUCCEEDED"},
		{"Bytes", `printf '\377\000\033[2J'`, "\xff\x00\x1b[2J", "", 0, "SUCCEEDED"},
		{"Code255", "exit 255", "", "", 255, "REJECTED"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			f, _ := newTenantWorkDir(t)
			for range 3 {
				got := f.once("e", nil, c.script)
				if got.Stdout != c.stdout || got.Stderr != c.stderr || got.Code != c.code {
					t.Fatalf("got %+v, want %+v", got, c)
				}
			}
			f.wantRuns(1)
			f.warifu("claims", "get", "c", "e").Want(t, 0, c.outcome, "")
		})
	}
}

// The caller must be able to tell from the exit code alone, and a pipe's reader must get no part.
func TestOnceNeverReplaysAPartOfTheOutput(t *testing.T) {
	t.Parallel()
	const limit = 90 << 10
	for _, c := range []struct {
		name                                string
		stdout, stderr, code, codeOfReplays int
	}{
		{"BothStreamsAtTheLimit", limit, limit, 0, 0},
		{"LongStderr", limit, limit + 1, 0, 0},
		{"OneByteOver", limit + 1, 0, 0, exit.OnceSucceededNoOutput},
		{"LongFailure", 300_000, 0, 4, exit.OnceFailedNoOutput},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			f, _ := newTenantWorkDir(t)
			script := fmt.Sprintf("head -c %d /dev/urandom; head -c %d /dev/urandom >&2; exit %d", c.stdout, c.stderr, c.code)
			first := f.once("e", nil, script)
			if first.Code != c.code || len(first.Stdout) != c.stdout || len(first.Stderr) != c.stderr {
				t.Fatalf("first run: code %d, %d and %d bytes; want %+v", first.Code, len(first.Stdout), len(first.Stderr), c)
			}
			want := ""
			if c.codeOfReplays == c.code {
				want = first.Stdout
			}
			const again = "./warifu once --consumer c --event-id e -- sh -c 'echo ran >> ran'"
			for _, command := range []string{again, "trap 'cat file' EXIT; " + again + " > file"} {
				if got := f.sh(command); got.Code != c.codeOfReplays || got.Stdout != want {
					t.Errorf("%s: code %d and %d bytes, want %d and %d", command, got.Code, len(got.Stdout), c.codeOfReplays, len(want))
				}
			}
			if got := f.sh(again + " > /dev/null"); got.Code != c.code {
				t.Errorf("with stdout discarded: code %d, want the command's %d", got.Code, c.code)
			}
			f.wantRuns(1)
		})
	}
}

func TestOnceReportsAnOutputThatExceededTheConsumersLimit(t *testing.T) {
	t.Parallel()
	f, _ := newDevWorkDir(t)
	f.spawn("consumers", "put", "c", "--result-bytes-max", "100", "--yes", "--reason", "test").Want(t, 0, "", "")
	f.once("e", nil, "seq 100").Want(t, 0, "100", "")
	f.once("e", nil, "seq 100").Want(t, exit.OnceSucceededNoOutput, "", "TOO_LARGE")
	f.wantRuns(1)
}

// The default retry code is 75 (EX_TEMPFAIL). --retry-exit replaces it, and 75 is then an outcome.
func TestOnceRunsAgainAfterARetryExitCode(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	f.once("e", nil, "exit 75").Want(t, exit.OnceLater, "", "")
	f.once("e", []string{"--retry-exit", "9,10"}, "exit 10").Want(t, exit.OnceLater, "", "")
	f.once("e", []string{"--retry-exit", "any"}, "exit 1").Want(t, exit.OnceLater, "", "")
	f.wantRuns(3)
	f.once("e", []string{"--retry-exit", "9,10"}, "exit 75").Want(t, 75, "", "")
	f.once("e", nil, "echo never").Want(t, 75, "", "")
	f.wantRuns(4)
}

// No outcome is stored, so the event waits for its lease to expire. A shell reports a child's
// signal as an exit code of 129-192.
func TestCommandKilledByASignalLeavesTheClaimInProgress(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	for i, c := range []struct {
		script     string
		code       int
		wantStderr string
	}{
		{"kill -9 $$", 137, "the command was terminated by a signal"},
		{"sh -c 'kill -9 $$'; exit", 137, "code 137, which means that signal 9 (killed)"},
		{"exit 129", 129, "signal 1 (hangup)"},
		{"exit 192", 192, "signal 64"},
	} {
		event := strconv.Itoa(i)
		f.once(event, nil, c.script).Want(t, c.code, "", c.wantStderr)
		f.warifu("claims", "get", "c", event).Want(t, 0, "IN_PROGRESS", "")
		f.once(event, nil, "echo never").Want(t, exit.OnceLater, "", "another attempt is in progress")
		f.wantRuns(i + 1)
	}
}

// By default, 129-192 mean a signal and store no outcome. --answer-exit makes them outcomes, and
// --retry-exit releases the claim.
func TestOnceFlagsDecideWhichExitCodesAreOutcomes(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	for i, c := range []struct {
		flags  []string
		script string
		code   int
		state  string
	}{
		{nil, "exit 128", 128, "REJECTED"},
		{nil, "exit 193", 193, "REJECTED"},
		{[]string{"--answer-exit", "130,137"}, "exit 137", 137, "REJECTED"},
		{[]string{"--answer-exit", "any"}, "exit 192", 192, "REJECTED"},
		{[]string{"--answer-exit", "130"}, "exit 137", 137, "IN_PROGRESS"},
		{[]string{"--answer-exit", "any"}, "kill -9 $$", 137, "IN_PROGRESS"},
		{[]string{"--retry-exit", "137"}, "exit 137", exit.OnceLater, "RELEASED"},
		{[]string{"--retry-exit", "075"}, "exit 75", exit.OnceLater, "RELEASED"},
		{[]string{"--answer-exit", "+137"}, "exit 137", 137, "REJECTED"},
	} {
		event := strconv.Itoa(i)
		f.once(event, c.flags, c.script).Want(t, c.code, "", "")
		f.warifu("claims", "get", "c", event).Want(t, 0, c.state, "")
	}
}

// A failure after the signal may be caused by it, so it is not an outcome. A success still is.
func TestOnceForwardsSIGTERMAndRecordsNoFailureAfterIt(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, trap string
		code       int
		state      string
	}{
		{"Fails", "exit 7", exit.Signalled + int(syscall.SIGTERM), "IN_PROGRESS"},
		{"Succeeds", "exit 0", 0, "COMPLETED"},
		{"AsksForRetry", "exit 75", exit.OnceLater, "RELEASED"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			f, _ := newTenantWorkDir(t)
			p := f.start("once", "--consumer", "c", "--event-id", "e", "--",
				"sh", "-c", "trap '"+c.trap+"' TERM; echo up; while :; do read line; done")
			p.awaitText(p.Stdout, "up")
			p.MustSignal(t, syscall.SIGTERM)
			if code := p.wait(); code != c.code {
				t.Fatalf("exit code %d, want %d: %s", code, c.code, p.Stderr())
			}
			f.warifu("claims", "get", "c", "e").Want(t, 0, c.state, "")
		})
	}
}

func TestOnceExtendsTheLeaseWhileTheCommandRuns(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: waits for leases to expire")
	}
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	p := f.start("once", "--consumer", "c", "--event-id", "e", "--lease", "4s", "--", "sh", "-c", "echo up; exec sleep 1000")
	p.awaitText(p.Stdout, "up")
	// The second run waits for more than twice the lease, and still finds the event in progress.
	f.once("e", []string{"--wait", "9s"}, "echo never").Want(t, exit.OnceLater, "", "in progress")
	f.wantRuns(0)
}

func TestOncePassesTheGrantInEnvironmentVariables(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	got := f.once("e 1", nil, `echo "$WARIFU_CONSUMER|$WARIFU_EVENT_ID|$WARIFU_ATTEMPT|$WARIFU_ATTEMPT_ID|$WARIFU_FENCE"`)
	mustMatch(t, `^c\|e 1\|1\|[0-9a-f-]{36}\|[1-9][0-9]{15,}\n$`, got.Stdout)
}

func TestOnceRejectsADigestMismatchAndATooOldEvent(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	f.once("e", []string{"--digest", "sha256/v1:00ff"}, "echo done").Want(t, 0, "done\n", "")
	f.once("e", []string{"--digest", "sha256/v1:00fe"}, "echo never").Want(t, exit.OnceRefused, "", "different content")
	f.once("old", []string{"--event-time", "2001-01-01T00:00:00Z"}, "echo never").Want(t, exit.OnceRefused, "", "too old to deduplicate")
	f.wantRuns(1)
}

func TestOnceRejectsAResultStoredByAnotherClient(t *testing.T) {
	t.Parallel()
	f, server := newTenantWorkDir(t)
	const onceContentType = "application/vnd.warifu.once+json"
	// Each stored result has another content type, no exit code, or an exit code out of range.
	for event, record := range map[string]map[string]any{
		"type": {"contentType": "text/plain", "metadata": map[string]string{"exit-code": "0"}},
		"code": {"contentType": onceContentType},
		"many": {"contentType": onceContentType, "metadata": map[string]string{"exit-code": "256"}},
	} {
		record["outcome"] = "OUTCOME_SUCCEEDED"
		recorded := claimRequest("c", event, 1)
		recorded["record"] = record
		if got := server.call("Claim", recorded); got.Decision != "DECISION_GRANTED" {
			t.Fatalf("claim with a record = %+v, want a grant", got)
		}
		f.once(event, nil, "echo never").Want(t, exit.OnceRefused, "", "completed by a client other than")
	}
	f.wantRuns(0)
}

func TestOnceSkipsAnEventThatAnOperatorResolved(t *testing.T) {
	t.Parallel()
	f, server := newDevWorkDir(t)
	f.spawn("consumers", "put", "c", "--on-lease-loss", "HOLD", "--reason", "test").Want(t, 0, "HOLD", "")
	// Under HOLD, the expired lease leaves the event in doubt until an operator gives it an outcome.
	for outcome, code := range map[string]int{"SUCCEEDED": exit.OnceSucceededNoOutput, "REJECTED": exit.OnceRefused} {
		crashed := claimRequest("c", outcome, 1)
		crashed["lease"] = "1s"
		server.call("Claim", crashed)
		poll.Eventually(t, "the event is in doubt", func() bool {
			return server.call("Claim", claimRequest("c", outcome, 2)).Decision == "DECISION_IN_DOUBT"
		})
		if got := f.spawn("claims", "resolve", "c", outcome, "--outcome", outcome, "--result", "paid", "--yes", "--reason", "test"); got.Code != 0 {
			t.Fatalf("claims resolve = %+v, want success", got)
		}
		if got := f.once(outcome, nil, "echo never"); got.Code != code || got.Stdout != "" {
			t.Errorf("%s: %+v, want exit code %d", outcome, got, code)
		}
	}
	f.wantRuns(0)
}

func TestOnceClaimsNothingIfItsOwnSetupFails(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	f.write("plain", "text")
	f.write("wrong.key", f.wrongKey())
	for _, c := range []struct {
		args       []string
		code       int
		wantStderr string
	}{
		{[]string{"--event-id", "e", "--", "true"}, exit.OnceBroken, "--consumer is required"},
		{[]string{"--consumer", "c", "--", "true"}, exit.OnceBroken, "--event-id is required"},
		{[]string{"--consumer", "c", "--event-id", "e"}, exit.OnceBroken, "no command"},
		{[]string{"--consumers", "c", "--", "true"}, exit.OnceBroken, "unknown flag"},
		{[]string{"--consumer", "c", "--event-id", "e", "--digest", "x", "--", "true"}, exit.OnceBroken, "SCHEME:HEX"},
		{[]string{"--consumer", "c", "--event-id", "e", "--retry-exit", "256", "--", "true"}, exit.OnceBroken, "1-255"},
		{[]string{"--consumer", "c", "--event-id", "e", "--answer-exit", "128", "--", "true"}, exit.OnceBroken, "129-192"},
		{[]string{"--consumer", "c", "--event-id", "e", "--answer-exit", "193", "--", "true"}, exit.OnceBroken, "129-192"},
		{[]string{"--consumer", "c d", "--event-id", "e", "--", "true"}, exit.OnceBroken, "consumer"},
		{[]string{"--consumer", "c", "--event-id", "e", "--api-key-file", f.path("wrong.key"), "--", "true"}, exit.OnceBroken, "API key"},
		{[]string{"--consumer", "c", "--event-id", "e", "--url", "http://127.0.0.1:1", "--", "true"}, exit.OnceLater, ""},
		{[]string{"--consumer", "c", "--event-id", "e", "--", "no-such-command"}, exit.OnceNotFound, "no-such-command"},
		{[]string{"--consumer", "c", "--event-id", "e", "--", f.path("plain")}, exit.OnceNotExecutable, "permission denied"},
	} {
		f.warifu(append([]string{"once"}, c.args...)...).Want(t, c.code, "", c.wantStderr)
	}
	// Nothing was claimed for any of them.
	f.warifu("claims", "get", "c", "e").Want(t, exit.NotFound, "", "no claim found")
}

func TestOnceReleasesTheClaimIfTheCommandCannotStart(t *testing.T) {
	t.Parallel()
	f, _ := newTenantWorkDir(t)
	f.write("garbage", "\x7fELF and nothing")
	if err := os.Chmod(f.path("garbage"), 0o700); err != nil {
		t.Fatal(err)
	}
	f.spawn("once", "--consumer", "c", "--event-id", "e", "--", "./garbage").Want(t, exit.OnceNotExecutable, "", "exec format error")
	f.warifu("claims", "get", "c", "e").Want(t, 0, "RELEASED", "")
}

// wrongKey returns a well-formed API key that no server knows.
func (f *workDir) wrongKey() string {
	key, _, _ := f.newKey()
	return key
}
