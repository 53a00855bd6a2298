package loadcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/loadtest/scenarios"
)

// readScenario reads a load test scenario, given its file path or built-in name.
func readScenario(arg string) (*scenario.Scenario, error) {
	in, err := openScenario(arg)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	defer in.Close() //nolint:errcheck // read-only file
	s, err := scenario.Read(in)
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("%s: %w", arg, err))
	}
	return s, nil
}

// openScenario prefers a file, so that a new built-in name never hides a user's scenario.
func openScenario(arg string) (fs.File, error) {
	names := scenarios.Names()
	info, err := os.Stat(arg)
	missing := errors.Is(err, fs.ErrNotExist)
	switch {
	case slices.Contains(names, arg) && (missing || err == nil && info.IsDir()):
		return scenarios.Open(arg)
	case missing:
		return nil, fmt.Errorf("%w; give a YAML file or a built-in scenario: %s", err, strings.Join(names, ", "))
	}
	return os.Open(arg)
}

// completeScenario offers the built-in names. The shell offers files if none matches.
func completeScenario(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	other := func(name string) bool { return !strings.HasPrefix(name, prefix) }
	return slices.DeleteFunc(scenarios.Names(), other), cobra.ShellCompDirectiveDefault
}

func scenarioHelp() string {
	const width = 80
	lines := []string{"Built-in scenarios:", " "}
	for _, name := range scenarios.Names() {
		if len(lines[len(lines)-1])+1+len(name) > width {
			lines = append(lines, " ")
		}
		lines[len(lines)-1] += " " + name
	}
	return strings.Join(lines, "\n")
}
