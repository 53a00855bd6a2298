package compat

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestProtobufAPIIsCompatibleWithTheRelease(t *testing.T) {
	t.Parallel()
	requireListed(t, "rpc", protoBreaks(t, filepath.Join(released.dir, "api"), filepath.Join(current.dir, "api")))
}

// bufFoundBreaks is the exit code with which buf reports findings.
const bufFoundBreaks = 100

// protoBreaks applies the breaking-change rules in newDir's buf.yaml.
func protoBreaks(t *testing.T, oldDir, newDir string) (breaks []string) {
	t.Helper()
	buf := filepath.Join(current.dir, "api/tools/node_modules/.bin/buf")
	if _, err := os.Stat(buf); err != nil {
		t.Fatalf("missing: buf; run `npm ci --ignore-scripts` in api/tools: %v", err)
	}
	out, err := command(newDir, nil, buf, "breaking", "--error-format", "json", "--against", oldDir).Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok && (failed.ExitCode() != bufFoundBreaks || len(out) == 0) {
		t.Fatalf("buf: %v\n%s", err, failed.Stderr)
	} else if err != nil && !ok {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		var found struct{ Message string }
		if err := json.Unmarshal([]byte(line), &found); err != nil {
			t.Fatalf("buf printed %q: %v", line, err)
		}
		breaks = append(breaks, found.Message)
	}
	return breaks
}

func TestProtobufRulesCoverTheWireAndNotGeneratedCode(t *testing.T) {
	t.Parallel()
	const (
		service = "service S { rpc Call(M) returns (M); }"
		api     = `syntax = "proto3"; package p; option go_package = "a/b"; message M { string id = 1; } enum E { E_A = 0; E_B = 1; } ` + service
	)
	write := func(t *testing.T, source string) string {
		t.Helper()
		dir := t.TempDir()
		writeFile(t, filepath.Join(dir, "buf.yaml"), readFile(t, filepath.Join(current.dir, "api/buf.yaml")))
		writeFile(t, filepath.Join(dir, "p.proto"), source)
		return dir
	}
	old := write(t, api)
	for _, tc := range []struct {
		name, from, to string
		breaks         bool
	}{
		{"moved Go package", "a/b", "a/c", false},
		{"renamed field", "id =", "key =", true},
		{"reserved field", "string id = 1;", `reserved 1; reserved "id";`, true},
		{"reserved value", "E_B = 1;", `reserved 1; reserved "E_B";`, true},
		{"removed RPC", service, "service S {}", true},
		{"removed service", service, "", true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if got := protoBreaks(t, old, write(t, strings.Replace(api, tc.from, tc.to, 1))); len(got) > 0 != tc.breaks {
				t.Errorf("got breaks %q, want any: %v", got, tc.breaks)
			}
		})
	}
}
