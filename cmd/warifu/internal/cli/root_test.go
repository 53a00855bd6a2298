package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

func TestHelpAndUsageErrorsHaveTheRightExitCodeAndText(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args           []string
		code           int
		stdout, stderr string
	}{
		{nil, exit.OK, "run 'warifu dev'", ""},
		{[]string{"--help"}, exit.OK, "Run a command once per event", ""},
		{[]string{"exit-codes", "--help"}, exit.OK, "IN_DOUBT or TOO_OLD", ""},
		{[]string{"devv"}, exit.Usage, "", "unknown command"},
		{[]string{"dev", "--lisen", "x"}, exit.Usage, "", "unknown flag: --lisen"},
		{[]string{"dev", "extra"}, exit.Usage, "", "unknown command"},
		{[]string{"claims"}, exit.Usage, "", "requires a subcommand"},
		{[]string{"claims", "get", "one"}, exit.Usage, "", "accepts 2 arg"},
		{[]string{"loadtest", "merge", "one"}, exit.Usage, "", "between 2 and 32"},
		{[]string{"version", "-o", "xml"}, exit.Usage, "", "table, json or yaml"},
		{[]string{"conformance"}, exit.Usage, "", "--store is required"},
		{[]string{"conformance", "--store", "tape"}, exit.Usage, "", "mem, pebble:DIR"},
		{[]string{"claims", "list"}, exit.Denied, "", "no API key"},
		{[]string{"claims", "list", "--api-key-file", "none"}, exit.Usage, "", "none"},
	} {
		t.Run(strings.Join(append([]string{"warifu"}, c.args...), "_"), func(t *testing.T) {
			t.Parallel()
			runInProcess(c.args...).Want(t, c.code, c.stdout, c.stderr)
		})
	}
}

func TestVersionReportsBuildGoAndProtocolVersions(t *testing.T) {
	t.Parallel()
	var v system.Build
	if err := json.Unmarshal([]byte(runInProcess("version", "-o", "json").Stdout), &v); err != nil {
		t.Fatal(err)
	}
	if v.Version == "" || v.Go == "" || v.ProtocolVersion != system.ProtocolVersion {
		t.Fatalf("build = %+v, want a version, a Go version and the current protocol version", v)
	}
	runInProcess("version").Want(t, 0, "warifu", "")
}

// runInProcess runs a command in this process, with no environment and no server.
func runInProcess(args ...string) clitest.Outcome {
	var stdout, stderr bytes.Buffer
	code := Run(context.Background(), system.System{Args: args, Stdout: &stdout, Stderr: &stderr, Stdin: strings.NewReader("")})
	return clitest.Outcome{Stdout: stdout.String(), Stderr: stderr.String(), Code: code}
}

func TestVersionPrintsTheValueSetAtLinkTime(t *testing.T) {
	t.Parallel()
	var stdout bytes.Buffer
	code := Run(t.Context(), system.System{Version: "v1.2.3", Args: []string{"version"}, Stdout: &stdout, Stderr: io.Discard})
	if code != exit.OK || !strings.Contains(stdout.String(), "v1.2.3") {
		t.Errorf("exit code %d, stdout %q; want success and v1.2.3", code, &stdout)
	}
}

func TestCompletionSupportsEveryShellAndFlagValues(t *testing.T) {
	t.Parallel()
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		runInProcess("completion", shell).Want(t, 0, "warifu", "")
	}
	runInProcess("__complete", "version", "-o", "").Want(t, 0, "yaml", "")
}
