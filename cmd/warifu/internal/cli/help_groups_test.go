package cli

import (
	"strings"
	"testing"
)

func TestEveryCommandIsInOneHelpGroup(t *testing.T) {
	t.Parallel()
	listed := map[string]int{}
	for _, group := range helpGroups {
		for _, name := range group.commands {
			listed[name]++
		}
	}
	for _, cmd := range Root().Commands() {
		if cmd.IsAvailableCommand() && listed[cmd.Name()] != 1 {
			t.Errorf("helpGroups lists %s %d times; list it once", cmd.Name(), listed[cmd.Name()])
		}
		delete(listed, cmd.Name())
	}
	for name := range listed {
		t.Errorf("helpGroups lists %s, which is not a command", name)
	}
}

func TestHelpLeadsWithTenCommands(t *testing.T) {
	t.Parallel()
	help := newFakeAPI(t).run("--help").Stdout
	_, rest, _ := strings.Cut(help, Root().Example+"\n\n")
	first, _, _ := strings.Cut(rest, "\n\n")
	if strings.Count(first, "\n  ") != 10 || !strings.Contains(first, "\n  tenants ") || !strings.Contains(first, "\n  keys ") {
		t.Errorf("first help group:\n%s\nwant ten commands, including tenants and keys", first)
	}
	if strings.Contains(help, "Additional Commands") {
		t.Errorf("a command has no group:\n%s", help)
	}
}
