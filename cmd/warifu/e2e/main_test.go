package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/cli"
	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
)

// repoRoot is the repository's top directory.
const repoRoot = "../../.."

const module = "github.com/warifu/warifu"

// The key files of `warifu dev`, relative to its working directory.
const (
	teamKeyFile     = "warifu-data/dev.key"
	operatorKeyFile = "warifu-data/dev-platform.key"
)

// asWarifu makes the test binary behave as the program. Tests can then run it as a separate
// process, with the race detector if they have it. The name has no WARIFU_ prefix, because
// the program rejects unknown variables with that prefix.
const asWarifu = "GO_TEST_AS_WARIFU"

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "curl" {
		if err := curl(os.Args[1:]); err != nil {
			fmt.Fprintln(os.Stderr, "curl:", err)
			os.Exit(1)
		}
		return
	}
	if os.Getenv(asWarifu) != "" {
		os.Exit(cli.Main(""))
	}
	clitest.RunInParallel(6)
	os.Exit(clitest.Main(m, stopSharedServer))
}

// commandTimeout bounds every wait for a command or a process. Under the race detector on a
// busy machine, some take more than a minute.
const commandTimeout = 5 * time.Minute

// buildTimeout bounds waiting for the compiler, whose cache may be empty.
const buildTimeout = 10 * time.Minute

// workDir is a temporary working directory with this program in it as ./warifu.
type workDir struct {
	t   *testing.T
	dir string
	env []string

	timeout time.Duration // for each command
}

func newWorkDir(t *testing.T) *workDir {
	t.Helper()
	f := &workDir{t: t, dir: t.TempDir(), timeout: commandTimeout}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(self, filepath.Join(f.dir, "warifu")); err != nil {
		t.Fatal(err)
	}
	f.env = slices.DeleteFunc(subprocess.Environ(), func(v string) bool { return strings.HasPrefix(strings.ToUpper(v), "HTTP_PROXY") })
	f.setenv(asWarifu+"=1", "NO_COLOR=1",
		"XDG_CONFIG_HOME="+f.path("config"),             // hides the developer's contexts
		"GORACE=atexit_sleep_ms=0 "+os.Getenv("GORACE")) // the default delays every exit by a second
	return f
}

func (f *workDir) setenv(entries ...string) { f.env = append(f.env, entries...) }

func (f *workDir) path(name string) string { return filepath.Join(f.dir, name) }

// write creates a file and returns its absolute path.
func (f *workDir) write(name, text string) string {
	f.t.Helper()
	if err := os.WriteFile(f.path(name), []byte(text), 0o600); err != nil {
		f.t.Fatal(err)
	}
	return f.path(name)
}

func (f *workDir) read(name string) string {
	f.t.Helper()
	b, err := os.ReadFile(f.path(name))
	if err != nil {
		f.t.Fatal(err)
	}
	return string(b)
}

func (f *workDir) command(name string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(context.Background(), f.timeout)
	f.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = f.dir, f.env
	return cmd
}

// warifu runs a command in this process, which is much faster than starting one.
// The current directory is not f.dir, so paths must be absolute.
func (f *workDir) warifu(args ...string) clitest.Outcome {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), f.timeout)
	defer cancel()
	stdout, stderr := new(lockedBuffer), new(lockedBuffer)
	code := cli.Run(ctx, system.System{
		Args: args, Environ: f.env, Stdin: strings.NewReader(""), Stdout: stdout, Stderr: stderr, Now: time.Now,
	})
	if ctx.Err() != nil {
		f.t.Fatalf("%q did not finish\nstdout: %s\nstderr: %s", args, stdout, stderr)
	}
	return clitest.Outcome{Stdout: stdout.String(), Stderr: stderr.String(), Code: code}
}

// spawn runs a command in a new process, with f.dir as its working directory.
func (f *workDir) spawn(args ...string) clitest.Outcome {
	f.t.Helper()
	return f.runToExit(f.command("./warifu", args...))
}

// spawnBuilt is spawn with a binary that never has the race detector. It is for
// long commands whose code other tests already run under the detector.
func (f *workDir) spawnBuilt(args ...string) clitest.Outcome {
	f.t.Helper()
	return f.runToExit(f.command(testbinary.Path(f.t), args...))
}

// sh runs a script.
func (f *workDir) sh(script string) clitest.Outcome {
	f.t.Helper()
	return f.runToExit(f.command("sh", "-eu", "-c", script))
}

func (f *workDir) runToExit(cmd *exec.Cmd) clitest.Outcome {
	f.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		f.t.Fatalf("%s: %v", cmd, err)
	}
	return clitest.Outcome{Stdout: stdout.String(), Stderr: stderr.String(), Code: exit.CodeOfProcess(cmd.ProcessState)}
}

// process is a warifu command that runs in the background.
type process struct {
	*subprocess.Process
	t        *testing.T
	url, key string // of a server
}

// startDev starts `warifu dev` on a free port and waits until it is ready.
func (f *workDir) startDev(args ...string) *process {
	f.t.Helper()
	d := subprocess.MustStartDev(f.t, f.background(append([]string{"dev", "--listen", "127.0.0.1:0"}, args...)))
	return &process{d.Process, f.t, d.URL, d.Key}
}

func (f *workDir) start(args ...string) *process {
	f.t.Helper()
	return &process{Process: subprocess.MustStart(f.t, f.background(args)), t: f.t}
}

func (f *workDir) background(args []string) *exec.Cmd {
	cmd := exec.Command("./warifu", args...)
	cmd.Dir, cmd.Env = f.dir, f.env
	cmd.WaitDelay = commandTimeout // so that a descendant that survives and holds the output fails wait
	return cmd
}

// awaitText waits until p.Stdout or p.Stderr contains text, and returns that stream.
func (p *process) awaitText(stream func() string, text string) string {
	p.t.Helper()
	p.MustAwait(p.t, "to print "+strconv.Quote(text), func() bool { return strings.Contains(stream(), text) })
	return stream()
}

// wait returns the exit code as a shell reports it.
func (p *process) wait() int {
	p.t.Helper()
	p.MustAwaitExit(p.t)
	return exit.CodeOfProcess(p.State())
}

// kill sends SIGKILL to the process alone. Kill would also end its descendants, which some
// tests expect the program to arrange.
func (p *process) kill() {
	p.t.Helper()
	p.MustSignal(p.t, syscall.SIGKILL)
	p.wait()
}

// lockedBuffer collects the output of a command that writes from several goroutines.
type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// claimResponse is a JSON response of the claim service.
type claimResponse struct {
	Decision string
	Status   string
	Code     string
	Grant    struct {
		Fence   string
		Attempt int
	}
	Result struct {
		Result []byte
	}
	Results []struct {
		Save struct{ Status, State string }
	}
	Progress struct{ Note []byte }
}

// call sends one request to the claim service, as curl would.
func (p *process) call(method string, message map[string]any) claimResponse {
	p.t.Helper()
	body, err := json.Marshal(message)
	if err != nil {
		p.t.Fatal(err)
	}
	req, err := http.NewRequest(http.MethodPost, p.url+"/warifu.v1.ClaimService/"+method, bytes.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+p.key)
	req.Header.Set("Content-Type", "application/json")
	req.Close = true // no connection outlives the test
	client := &http.Client{Timeout: commandTimeout}
	reply, err := client.Do(req)
	if err != nil {
		p.t.Fatalf("%s: %v", method, err)
	}
	defer reply.Body.Close() //nolint:errcheck // it has been read by then
	text, err := io.ReadAll(reply.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	return parseClaimResponse(p.t, string(text))
}

func parseClaimResponse(t *testing.T, text string) claimResponse {
	t.Helper()
	var a claimResponse
	if err := json.Unmarshal([]byte(text), &a); err != nil {
		t.Fatalf("not JSON: %v: %q", err, text)
	}
	return a
}

// attemptID returns a fixed UUID for n.
func attemptID(n int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", n) }

func claimRequest(consumer, event string, n int) map[string]any {
	return map[string]any{"consumer": consumer, "eventId": event, "attemptId": attemptID(n)}
}

// mustMatch returns the last submatch of pattern in text.
func mustMatch(t *testing.T, pattern, text string) string {
	t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if m == nil {
		t.Fatalf("%q is not in %q", pattern, text)
	}
	return m[len(m)-1]
}
