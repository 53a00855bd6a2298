package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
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
		"another scheme":      {[]string{"--url=ftp://127.0.0.1:1"}, exitUsage, "--url: it is http://"},
		"no scheme":           {[]string{"--url=127.0.0.1:1"}, exitUsage, "--url: it is http://"},
		"a password":          {[]string{"--url=http://me:s3cret@127.0.0.1:1"}, exitUsage, "without a user"},
		"another machine":     {[]string{"--url=http://example.com"}, exitUsage, "Give --allow-host example.com"},
		"metrics' password":   {[]string{"--metrics=http://me:s3cret@127.0.0.1:1/metrics"}, exitUsage, "--metrics: it is http://"},
		"metrics' scheme":     {[]string{"--metrics=127.0.0.1:1"}, exitUsage, "--metrics: it is http://"},
		"impatience":          {[]string{"--timeout=-1s"}, exitUsage, "timeout"},
		"nobody's key":        {[]string{"--key=acme=" + file}, exitUsage, `no traffic of tenant "acme"`},
		"a key of no name":    {[]string{"--key==" + file}, exitUsage, "no traffic of tenant"},
		"no name":             {[]string{"--out="}, exitUsage, "--out"},
		"a folder":            {[]string{"--out=" + dir + "/"}, exitUsage, "--out"},
		"another's folder":    {[]string{"--out=" + filepath.Join(dir, "taken")}, exitUsage, "is a folder"},
		"nowhere":             {[]string{"--out=" + filepath.Join(dir, "no", "report")}, exitUsage, "no such file"},
		"nobody is there":     {[]string{"--timeout=100ms"}, exitUnavailable, "http://127.0.0.1:1: "},
		"processes, and none": {[]string{"--timeout=100ms", "--processes=2"}, exitUnavailable, "http://127.0.0.1:1: "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			args := append([]string{"loadtest", "run", file, "--url=http://127.0.0.1:1", "--out=" + filepath.Join(dir, "report")}, tt.args...)
			var stdout, stderr bytes.Buffer
			code := run(t.Context(), system{args: args, environ: []string{"WARIFU_API_KEY=" + fakeKey}, stdout: &stdout, stderr: &stderr, now: time.Now})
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

func TestLoadtestExitCodes(t *testing.T) {
	t.Parallel()
	f := loadFlags{client: clientFlags{sys: &system{}, url: "http://127.0.0.1:1"}}
	for err, want := range map[error]int{
		warifu.ErrUnauthenticated: exitDenied, warifu.ErrPermissionDenied: exitDenied,
		warifu.ErrUnavailable: exitUnavailable, warifu.ErrOverloaded: exitUnavailable, io.ErrUnexpectedEOF: exitFailed,
	} {
		if got := exitCodeOf(f.failed(errors.Join(fmt.Errorf("stream: %w", err)))); got != want {
			t.Errorf("%v: exit code %d, want %d", err, got, want)
		}
	}
}

// TestLoadtestKeepsTheReportBefore: of a full disk, half a report would be the only one.
func TestLoadtestKeepsTheReportBefore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "report.json")
	text := func(s string, err error) func(io.Writer) error {
		return func(w io.Writer) error {
			_, wrote := io.WriteString(w, s)
			return errors.Join(wrote, err)
		}
	}
	full := errors.New("the disk is full")
	for _, step := range []struct {
		write func(io.Writer) error
		want  error
	}{{text("first", nil), nil}, {text("sec", full), full}} {
		if err := writeReport(file, step.write); !errors.Is(err, step.want) {
			t.Fatalf("%v, want %v", err, step.want)
		}
		got, err := os.ReadFile(file)
		if err != nil || string(got) != "first" {
			t.Errorf("there is %q, %v", got, err)
		}
		info, err := os.Stat(file)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%v, %v", info, err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
			t.Errorf("left behind: %v, %v", left, err)
		}
	}
}
