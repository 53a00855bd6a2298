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

// root is the repository's top directory.
const root = "../../.."

const module = "github.com/warifu/warifu"

// The key files of `warifu dev`, relative to its working directory.
const (
	teamKeyFile     = "warifu-data/dev.key"
	operatorKeyFile = "warifu-data/dev-platform.key"
)

// asWarifu makes the test binary behave as the program: what is tested is a
// process of its own, with the race detector where the tests have it. The name
// does not begin with WARIFU_, which the program would refuse.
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

// patience bounds every wait for a command or a process. Under the race detector on a
// busy machine, some take more than a minute.
const patience = 5 * time.Minute

// buildPatience bounds waiting for the compiler, whose cache may be empty.
const buildPatience = 10 * time.Minute

// folder is a working folder with this program in it as ./warifu.
type folder struct {
	t   *testing.T
	dir string
	env []string

	patience time.Duration // with a command
}

func newFolder(t *testing.T) *folder {
	t.Helper()
	f := &folder{t: t, dir: t.TempDir(), patience: patience}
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

func (f *folder) setenv(entries ...string) { f.env = append(f.env, entries...) }

func (f *folder) path(name string) string { return filepath.Join(f.dir, name) }

// write creates a file and returns its absolute path.
func (f *folder) write(name, text string) string {
	f.t.Helper()
	if err := os.WriteFile(f.path(name), []byte(text), 0o600); err != nil {
		f.t.Fatal(err)
	}
	return f.path(name)
}

func (f *folder) read(name string) string {
	f.t.Helper()
	b, err := os.ReadFile(f.path(name))
	if err != nil {
		f.t.Fatal(err)
	}
	return string(b)
}

func (f *folder) command(name string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(context.Background(), f.patience)
	f.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = f.dir, f.env
	return cmd
}

// warifu runs a command in this process, which is much faster than starting one.
// The working directory is not the folder, so paths must be absolute.
func (f *folder) warifu(args ...string) clitest.Outcome {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), f.patience)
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

// spawn runs a command in a new process, with the folder as its working directory.
func (f *folder) spawn(args ...string) clitest.Outcome {
	f.t.Helper()
	return f.finish(f.command("./warifu", args...))
}

// spawnBuilt is spawn with a binary that never has the race detector. It is for
// long commands whose code other tests already run under the detector.
func (f *folder) spawnBuilt(args ...string) clitest.Outcome {
	f.t.Helper()
	return f.finish(f.command(testbinary.Path(f.t), args...))
}

// sh runs a script.
func (f *folder) sh(script string) clitest.Outcome {
	f.t.Helper()
	return f.finish(f.command("sh", "-eu", "-c", script))
}

func (f *folder) finish(cmd *exec.Cmd) clitest.Outcome {
	f.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		f.t.Fatalf("%s: %v", cmd, err)
	}
	return clitest.Outcome{Stdout: stdout.String(), Stderr: stderr.String(), Code: exit.CodeOfProcess(cmd.ProcessState)}
}

// process is a warifu command that runs beside the test.
type process struct {
	*subprocess.Process
	t        *testing.T
	url, key string // of a server
}

// dev starts `warifu dev` on a free port and waits until it is ready.
func (f *folder) dev(args ...string) *process {
	f.t.Helper()
	d := subprocess.MustStartDev(f.t, f.background(append([]string{"dev", "--listen", "127.0.0.1:0"}, args...)))
	return &process{d.Process, f.t, d.URL, d.Key}
}

func (f *folder) start(args ...string) *process {
	f.t.Helper()
	return &process{Process: subprocess.MustStart(f.t, f.background(args)), t: f.t}
}

func (f *folder) background(args []string) *exec.Cmd {
	cmd := exec.Command("./warifu", args...)
	cmd.Dir, cmd.Env = f.dir, f.env
	cmd.WaitDelay = patience // so that a descendant that survives and holds the output fails wait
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

// answer is the JSON of a reply of the API.
type answer struct {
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
}

// call makes one call of the claim service as curl would.
func (p *process) call(method string, message map[string]any) answer {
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
	client := &http.Client{Timeout: patience}
	reply, err := client.Do(req)
	if err != nil {
		p.t.Fatalf("%s: %v", method, err)
	}
	defer reply.Body.Close() //nolint:errcheck // it has been read by then
	text, err := io.ReadAll(reply.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	return parseAnswer(p.t, string(text))
}

func parseAnswer(t *testing.T, text string) answer {
	t.Helper()
	var a answer
	if err := json.Unmarshal([]byte(text), &a); err != nil {
		t.Fatalf("not JSON: %v: %q", err, text)
	}
	return a
}

// attempt is the n-th of a test's attempt IDs.
func attempt(n int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", n) }

func claimOf(consumer, event string, n int) map[string]any {
	return map[string]any{"consumer": consumer, "eventId": event, "attemptId": attempt(n)}
}

func match(t *testing.T, pattern, text string) string {
	t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if m == nil {
		t.Fatalf("%q is not in %q", pattern, text)
	}
	return m[len(m)-1]
}
