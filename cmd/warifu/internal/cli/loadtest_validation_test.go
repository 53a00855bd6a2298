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

func TestLoadtestRunFailsEarlyAndWritesNoReport(t *testing.T) {
	t.Parallel()
	file, dir := scenarioFile(t, "name: x\nstreams: [{name: a}]\nstages: [{name: s, for: 1s, rate: 10}]\n")
	if err := os.MkdirAll(filepath.Join(dir, "taken.json"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		args       []string
		code       int
		wantStderr string
	}{
		"URL with another scheme":           {[]string{"--url=ftp://127.0.0.1:1"}, exit.Usage, "http://HOST:PORT"},
		"URL without a scheme":              {[]string{"--url=127.0.0.1:1"}, exit.Usage, "http://HOST:PORT"},
		"URL with a password":               {[]string{"--url=http://me:s3cret@127.0.0.1:1"}, exit.Usage, "http://HOST:PORT"},
		"remote host":                       {[]string{"--url=http://example.com"}, exit.Usage, "pass --allow-host example.com"},
		"metrics URL with a password":       {[]string{"--metrics=http://me:s3cret@127.0.0.1:1/metrics"}, exit.Usage, "--metrics: must be http://"},
		"metrics URL without a scheme":      {[]string{"--metrics=127.0.0.1:1"}, exit.Usage, "--metrics: must be http://"},
		"negative timeout":                  {[]string{"--timeout=-1s"}, exit.Usage, "timeout"},
		"key for an unknown tenant":         {[]string{"--key=acme=" + file}, exit.Usage, `no stream for tenant "acme"`},
		"key without a tenant name":         {[]string{"--key==" + file}, exit.Usage, "no stream for tenant"},
		"empty --out":                       {[]string{"--out="}, exit.Usage, "--out"},
		"--out is a directory":              {[]string{"--out=" + dir + "/"}, exit.Usage, "--out"},
		"report file is a directory":        {[]string{"--out=" + filepath.Join(dir, "taken")}, exit.Usage, "is a directory"},
		"--out in a missing directory":      {[]string{"--out=" + filepath.Join(dir, "no", "report")}, exit.Usage, "no such file"},
		"server unreachable":                {[]string{"--timeout=100ms"}, exit.Unavailable, "http://127.0.0.1:1: "},
		"server unreachable, two processes": {[]string{"--timeout=100ms", "--processes=2"}, exit.Unavailable, "http://127.0.0.1:1: "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			args := append([]string{"loadtest", "run", file, "--url=http://127.0.0.1:1", "--out=" + filepath.Join(dir, "report")}, tt.args...)
			var stdout, stderr bytes.Buffer
			code := Run(t.Context(), system.System{Args: args, Environ: []string{"WARIFU_API_KEY=" + fakeKey}, Stdout: &stdout, Stderr: &stderr, Now: time.Now})
			if code != tt.code || !strings.Contains(stderr.String(), tt.wantStderr) || strings.Contains(stderr.String(), "s3cret") || stdout.Len() > 0 {
				t.Errorf("exit code %d, want %d with %q on stderr, no password and no stdout:\n%s%s", code, tt.code, tt.wantStderr, &stdout, &stderr)
			}
		})
	}
	t.Cleanup(func() {
		if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
			t.Errorf("the output directory has %v (error %v), want only taken.json", left, err)
		}
	})
}

func TestLabScenarioRejectsServerFlagsAndExtraTenants(t *testing.T) {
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
	file := write("lab.yaml", labScenario)
	for _, flag := range []string{"--url=http://127.0.0.1:1", "--api-key-file=x", "--metrics=http://127.0.0.1:1", "--context=x", "--key=a=b"} {
		warifu("run", file, flag).Want(t, exit.Usage, "", "starts its own servers")
	}
	tenant := write("tenant.yaml", strings.Replace(labScenario, "name: orders", "name: orders, tenant: acme", 1))
	warifu("run", tenant).Want(t, exit.Usage, "", "only one")
	if got := warifu("--help"); strings.Contains(got.Stdout, "  server ") || !strings.Contains(got.Stdout, "  run ") {
		t.Errorf("help should list run and hide the internal server command:\n%s", got.Stdout)
	}
}

func TestLoadtestRunValidatesMultiProcessFlags(t *testing.T) {
	t.Parallel()
	plain, _ := scenarioFile(t, "name: x\nstreams: [{name: a}]\nstages: [{name: s, for: 1s, rate: 10}]\n")
	lab, _ := scenarioFile(t, labScenario)
	// These flags start one of several processes by hand, as an alternative to --processes.
	manualSplit := []string{"--of=2", "--run-id=abcdefgh", "--seed=1", "--start-at=2020-01-01T00:00:00Z"}
	for name, tt := range map[string]struct {
		file       string
		args       []string
		wantStderr string
	}{
		"zero processes":         {plain, []string{"--processes=0"}, "1-32"},
		"too many":               {plain, []string{"--processes=33"}, "1-32"},
		"--process out of range": {plain, append([]string{"--process=2"}, manualSplit...), "less than --of (2)"},
		"no seed":                {plain, []string{"--of=2", "--run-id=abcdefgh", "--start-at=2020-01-01T00:00:00Z"}, "the same --start-at, --run-id and --seed"},
		"no start":               {plain, []string{"--of=2", "--run-id=abcdefgh", "--seed=1"}, "the same --start-at, --run-id and --seed"},
		"run ID":                 {plain, []string{"--run-id=ABC"}, "must be 8 characters"},
		"--processes with --of":  {plain, append([]string{"--processes=2"}, manualSplit...), "cannot be combined"},
		"lab scenario":           {lab, []string{"--processes=2"}, "must run in one process"},
		"invalid start time":     {plain, []string{"--start-at=noon"}, "--start-at \"noon\": must be a timestamp"},
		"unreachable":            {plain, []string{"--processes=2", "--url=http://127.0.0.1:1", "--timeout=100ms"}, "get the policy of consumer"},
	} {
		var stdout, stderr bytes.Buffer
		code := Run(t.Context(), system.System{
			Args: append([]string{"loadtest", "run", tt.file}, tt.args...), Environ: []string{"WARIFU_API_KEY=" + fakeKey},
			Stdout: &stdout, Stderr: &stderr, Now: time.Now,
		})
		if code == exit.OK || !strings.Contains(stderr.String(), tt.wantStderr) {
			t.Errorf("%s: exit code %d, stderr %q; want a failure with %q", name, code, &stderr, tt.wantStderr)
		}
	}
}

// labScenario is a scenario that starts its own servers.
const labScenario = `
name: lab
lab: {store: embedded}
streams: [{name: orders}]
stages: [{name: load, for: 1s, rate: 10}]
`
