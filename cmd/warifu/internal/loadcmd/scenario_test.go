package loadcmd

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/loadtest/scenarios"
)

func TestBuiltInScenariosNeedNoCheckout(t *testing.T) {
	t.Chdir(t.TempDir())
	names := scenarios.Names()
	if !slices.Contains(names, "calibrate") {
		t.Fatalf("calibrate is not in %q", names)
	}
	for _, name := range names {
		if s, err := readScenario(name); err != nil || s.Name != name {
			t.Errorf("readScenario(%s) = %+v, %v; want the scenario of that name", name, s, err)
		}
		if !slices.Contains(strings.Fields(scenarioHelp()), name) {
			t.Errorf("the help omits %s", name)
		}
	}
	// A missing file is an error even if its name resembles a built-in scenario.
	for _, arg := range []string{"calibrat", "calibrate.yaml", "./calibrate", "../scenarios/calibrate", ""} {
		_, err := readScenario(arg)
		if !errors.Is(err, fs.ErrNotExist) || exit.CodeOf(err) != exit.Usage || !strings.Contains(err.Error(), strings.Join(names, ", ")) {
			t.Errorf("readScenario(%q): error = %v, want a usage error that lists the built-in scenarios", arg, err)
		}
	}
	if got, _ := completeScenario(nil, nil, "cal"); !slices.Equal(got, []string{"calibrate"}) {
		t.Errorf("completions = %q, want calibrate", got)
	}
}

// "steady" and "spike" are built-in scenarios. A file of that name takes precedence, but not a directory.
func TestOnlyAFileHidesABuiltInScenario(t *testing.T) {
	t.Chdir(t.TempDir())
	own := "name: own\nstreams: [{name: a}]\nstages: [{name: s, for: 1s, rate: 10}]\n"
	if err := errors.Join(os.WriteFile("steady", []byte(own), 0o600), os.Mkdir("spike", 0o700)); err != nil {
		t.Fatal(err)
	}
	for arg, want := range map[string]string{"steady": "own", "spike": "spike"} {
		if s, err := readScenario(arg); err != nil || s.Name != want {
			t.Errorf("%s: %+v, %v; want %s", arg, s, err, want)
		}
	}
}
