package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// TestLoadtestRefuses: what is wrong is said before anybody is asked, and no report is
// written over.
func TestLoadtestRefuses(t *testing.T) {
	t.Parallel()
	file, dir := scenarioFile(t, "name: x\nstreams: [{name: a}]\nstages: [{name: s, for: 1s, rate: 10}]\n")
	if err := os.MkdirAll(filepath.Join(dir, "taken.json"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		args []string
		code int
		says string
	}{
		"another scheme":      {[]string{"--url=ftp://127.0.0.1:1"}, exit.Usage, "http://HOST:PORT"},
		"no scheme":           {[]string{"--url=127.0.0.1:1"}, exit.Usage, "http://HOST:PORT"},
		"a password":          {[]string{"--url=http://me:s3cret@127.0.0.1:1"}, exit.Usage, "http://HOST:PORT"},
		"another machine":     {[]string{"--url=http://example.com"}, exit.Usage, "pass --allow-host example.com"},
		"metrics' password":   {[]string{"--metrics=http://me:s3cret@127.0.0.1:1/metrics"}, exit.Usage, "--metrics: must be http://"},
		"metrics' scheme":     {[]string{"--metrics=127.0.0.1:1"}, exit.Usage, "--metrics: must be http://"},
		"impatience":          {[]string{"--timeout=-1s"}, exit.Usage, "timeout"},
		"nobody's key":        {[]string{"--key=acme=" + file}, exit.Usage, `no stream for tenant "acme"`},
		"a key of no name":    {[]string{"--key==" + file}, exit.Usage, "no stream for tenant"},
		"no name":             {[]string{"--out="}, exit.Usage, "--out"},
		"a folder":            {[]string{"--out=" + dir + "/"}, exit.Usage, "--out"},
		"another's folder":    {[]string{"--out=" + filepath.Join(dir, "taken")}, exit.Usage, "is a directory"},
		"nowhere":             {[]string{"--out=" + filepath.Join(dir, "no", "report")}, exit.Usage, "no such file"},
		"nobody is there":     {[]string{"--timeout=100ms"}, exit.Unavailable, "http://127.0.0.1:1: "},
		"processes, and none": {[]string{"--timeout=100ms", "--processes=2"}, exit.Unavailable, "http://127.0.0.1:1: "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			args := append([]string{"loadtest", "run", file, "--url=http://127.0.0.1:1", "--out=" + filepath.Join(dir, "report")}, tt.args...)
			var stdout, stderr bytes.Buffer
			code := Run(t.Context(), system.System{Args: args, Environ: []string{"WARIFU_API_KEY=" + fakeKey}, Stdout: &stdout, Stderr: &stderr, Now: time.Now})
			if code != tt.code || !strings.Contains(stderr.String(), tt.says) || strings.Contains(stderr.String(), "s3cret") || stdout.Len() > 0 {
				t.Errorf("exit code %d, want %d, and %q:\n%s%s", code, tt.code, tt.says, &stdout, &stderr)
			}
		})
	}
	t.Cleanup(func() {
		if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
			t.Errorf("there is more than what was: %v, %v", left, err)
		}
	})
}

func TestLoadtestLabRefuses(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	warifu := func(args ...string) (o clitest.Outcome) {
		var stdout, stderr bytes.Buffer
		o.Code = Run(t.Context(), system.System{Args: append([]string{"loadtest"}, args...), Stdout: &stdout, Stderr: &stderr, Now: time.Now})
		o.Stdout, o.Stderr = stdout.String(), stderr.String()
		return o
	}
	write := func(name, text string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	file := write("lab.yaml", withLab)
	for _, flag := range []string{"--url=http://127.0.0.1:1", "--api-key-file=x", "--metrics=http://127.0.0.1:1", "--context=x", "--key=a=b"} {
		warifu("run", file, flag).Want(t, exit.Usage, "", "starts its own servers")
	}
	tenant := write("tenant.yaml", strings.Replace(withLab, "name: orders", "name: orders, tenant: acme", 1))
	warifu("run", tenant).Want(t, exit.Usage, "", "only one")
	if got := warifu("--help"); strings.Contains(got.Stdout, "  server ") || !strings.Contains(got.Stdout, "  run ") {
		t.Errorf("the lab's own command is shown:\n%s", got.Stdout)
	}
}

func TestLoadtestShares(t *testing.T) {
	t.Parallel()
	plain, _ := scenarioFile(t, "name: x\nstreams: [{name: a}]\nstages: [{name: s, for: 1s, rate: 10}]\n")
	lab, _ := scenarioFile(t, withLab)
	byHand := []string{"--of=2", "--run-id=abcdefgh", "--seed=1", "--start-at=2020-01-01T00:00:00Z"}
	for name, tt := range map[string]struct {
		file string
		args []string
		says string
	}{
		"none":        {plain, []string{"--processes=0"}, "1-32"},
		"too many":    {plain, []string{"--processes=33"}, "1-32"},
		"no place":    {plain, append([]string{"--process=2"}, byHand...), "less than --of (2)"},
		"no seed":     {plain, []string{"--of=2", "--run-id=abcdefgh", "--start-at=2020-01-01T00:00:00Z"}, "the same --start-at, --run-id and --seed"},
		"no start":    {plain, []string{"--of=2", "--run-id=abcdefgh", "--seed=1"}, "the same --start-at, --run-id and --seed"},
		"run ID":      {plain, []string{"--run-id=ABC"}, "must be 8 characters"},
		"both ways":   {plain, append([]string{"--processes=2"}, byHand...), "cannot be combined"},
		"a lab":       {lab, []string{"--processes=2"}, "must run in one process"},
		"no instant":  {plain, []string{"--start-at=noon"}, "--start-at \"noon\": must be a timestamp"},
		"unreachable": {plain, []string{"--processes=2", "--url=http://127.0.0.1:1", "--timeout=100ms"}, "get the policy of consumer"},
	} {
		var stdout, stderr bytes.Buffer
		code := Run(t.Context(), system.System{
			Args: append([]string{"loadtest", "run", tt.file}, tt.args...), Environ: []string{"WARIFU_API_KEY=" + fakeKey},
			Stdout: &stdout, Stderr: &stderr, Now: time.Now,
		})
		if code == exit.OK || !strings.Contains(stderr.String(), tt.says) {
			t.Errorf("%s: exit code %d, %s", name, code, &stderr)
		}
	}
}

// withLab is a scenario that starts its own servers.
const withLab = `
name: lab
lab: {store: embedded}
streams: [{name: orders}]
stages: [{name: load, for: 1s, rate: 10}]
`
