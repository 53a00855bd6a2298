package reliability_test

import (
	"bytes"
	"context"
	"encoding/json"
	"os/exec"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
)

// terminal runs the commands of one program in a directory, which also holds its saved contexts.
type terminal struct {
	t       *testing.T
	program string
	env     []string
	home    string
}

func newTerminal(t *testing.T, program string) terminal {
	t.Helper()
	return terminal{t: t, program: program, home: t.TempDir()}
}

// try runs a command to its end. It fails the test only if the command hangs.
func (x terminal) try(stdin string, args ...string) (stdout, stderr []byte, err error) {
	x.t.Helper()
	ctx, cancel := context.WithTimeout(x.t.Context(), waitTimeout)
	defer cancel()
	var out, errOut bytes.Buffer
	cmd := exec.CommandContext(ctx, x.program, args...)
	cmd.Env, cmd.Dir = append(subprocess.Environ("XDG_CONFIG_HOME="+x.home), x.env...), x.home
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &errOut
	if err = cmd.Run(); ctx.Err() != nil {
		x.t.Fatalf("%s did not finish\n%s%s", cmd, &out, &errOut)
	}
	return out.Bytes(), errOut.Bytes(), err
}

// run returns the standard output of a command that must succeed.
func (x terminal) run(args ...string) []byte {
	x.t.Helper()
	return x.runWithInput("", args...)
}

func (x terminal) runWithInput(stdin string, args ...string) []byte {
	x.t.Helper()
	stdout, stderr, err := x.try(stdin, args...)
	if err != nil {
		x.t.Fatalf("%s %s: %v\n%s%s", x.program, strings.Join(args, " "), err, stdout, stderr)
	}
	return stdout
}

// mustFail expects a command to fail and to print reason.
func (x terminal) mustFail(reason string, args ...string) {
	x.t.Helper()
	if stdout, stderr, err := x.try("", args...); err == nil || !strings.Contains(string(stdout)+string(stderr), reason) {
		x.t.Errorf("%q: %v, want a failure with %q\n%s%s", args, err, reason, stdout, stderr)
	}
}

// runJSON runs a command and decodes its JSON output.
func (x terminal) runJSON(into any, args ...string) {
	x.t.Helper()
	out := x.run(append(args, "-o", "json")...)
	if err := json.Unmarshal(out, into); err != nil {
		x.t.Fatalf("warifu %s: %v: %s", strings.Join(args, " "), err, out)
	}
}

// change runs a command that needs a reason and a confirmation.
func (x terminal) change(args ...string) {
	x.t.Helper()
	x.run(append(args, "--reason", "a test", "--yes")...)
}

// createdKey is the output of `warifu keys create` and `warifu keys rotate`.
type createdKey struct {
	Key    struct{ ID string }
	Secret string
}

// issueKey runs a subcommand of `warifu keys` that creates a key.
func (x terminal) issueKey(args ...string) createdKey {
	x.t.Helper()
	var m createdKey
	x.runJSON(&m, append(append([]string{"keys"}, args...), "--reason", "a test", "--yes")...)
	if m.Key.ID == "" || m.Secret == "" {
		x.t.Fatalf("output = %+v, want a key ID and a secret", m)
	}
	return m
}
