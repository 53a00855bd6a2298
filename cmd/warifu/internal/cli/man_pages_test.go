//go:build !race

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestManualWritesAPagePerCommandAndShellCompletions(t *testing.T) {
	t.Parallel()
	out := filepath.Join(t.TempDir(), "out")
	runInProcess("manual", out, "--date", "2027-03-01").Want(t, 0, "", "written to "+out)
	pages := 0
	var checkPages func(c *cobra.Command)
	checkPages = func(c *cobra.Command) {
		if !c.IsAvailableCommand() && c.HasParent() {
			return
		}
		pages++
		name := strings.ReplaceAll(c.CommandPath(), " ", "-") + ".1"
		text, err := os.ReadFile(filepath.Join(out, "man", name))
		if err != nil {
			t.Error(err)
			return
		}
		for _, want := range []string{"Mar 2027", ".SH NAME"} {
			if !strings.Contains(string(text), want) {
				t.Errorf("%s does not have %q", name, want)
			}
		}
		if c.HasAvailableLocalFlags() && !strings.Contains(string(text), ".SH OPTIONS") {
			t.Errorf("%s does not have the flags", name)
		}
		for _, sub := range c.Commands() {
			checkPages(sub)
		}
	}
	checkPages(Root())
	if pages < 40 {
		t.Errorf("checked %d commands, want at least 40", pages)
	}
	for file, want := range map[string]string{
		"warifu.bash": "complete -o default", "warifu.zsh": "#compdef warifu", "warifu.fish": "complete -c warifu", "warifu.ps1": "Register-ArgumentCompleter",
	} {
		text, err := os.ReadFile(filepath.Join(out, "completions", file))
		if err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s does not have %q: %v", file, want, err)
		}
	}
	runInProcess("manual", out).Want(t, exit.Usage, "", "--date")
}
