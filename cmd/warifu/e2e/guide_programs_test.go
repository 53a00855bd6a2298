package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

// Each Go block marked "program" is run, and its output is compared with the next block.
func TestGuideProgramsPrintTheDocumentedOutput(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: builds programs")
	}
	t.Parallel()
	found := 0
	for _, file := range documents(t) {
		all := readBlocks(t, file)
		for i, b := range all {
			if b.kind() != "go program" {
				continue
			}
			found++
			t.Run(b.location(), func(t *testing.T) {
				t.Parallel()
				if got, want := runProgram(t, b.text), all[i+1].text; got != want {
					t.Errorf("output:\n%swant:\n%s", got, want)
				}
			})
		}
	}
	if found == 0 {
		t.Error("no guide has a program")
	}
}

// runProgram runs source against a new server. An overlay adds it to this module, which needs no downloads.
func runProgram(t *testing.T, source string) string {
	t.Helper()
	f, _ := newDevWorkDir(t)
	checkout, err := filepath.Abs(repoRoot)
	if err != nil {
		t.Fatal(err)
	}
	f.write("main.go", source)
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{filepath.Join(checkout, "guide/main.go"): f.path("main.go")}})
	if err != nil {
		t.Fatal(err)
	}
	f.write("overlay.json", string(overlay))
	f.setenv("XDG_CONFIG_HOME=" + os.Getenv("XDG_CONFIG_HOME")) // the go command has its settings there
	f.timeout = buildTimeout
	got := f.runToExit(f.command("sh", "-ec", `go build -C "$0" -overlay "$PWD/overlay.json" -o "$PWD/guide" ./guide; ./guide`, checkout))
	if got.Code != 0 {
		t.Fatalf("building and running the program = %+v, want exit code 0", got)
	}
	return got.Stdout
}
