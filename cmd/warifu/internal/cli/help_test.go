package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
)

var shellWord = regexp.MustCompile(`(?:[^\s'"]|'[^']*'|"[^"]*")+`)

// exampleArgs returns the arguments of each warifu command in an example.
func exampleArgs(example string) (all [][]string) {
	for line := range strings.Lines(strings.ReplaceAll(example, "\\\n", " ")) {
		var args []string
		inCommand := false
		for _, word := range append(shellWord.FindAllString(line, -1), "#") {
			switch {
			case !inCommand:
				inCommand, args = word == "warifu", nil
			case strings.ContainsAny(word[:1], "|<>&#"):
				all, inCommand = append(all, args), false
			default:
				args = append(args, strings.Trim(word, `'"`))
			}
		}
	}
	return all
}

func TestEveryCommandHasAValidExample(t *testing.T) {
	t.Parallel()
	for queue := []*cobra.Command{Root()}; len(queue) > 0; queue = queue[1:] {
		cmd := queue[0]
		if queue = append(queue, cmd.Commands()...); !cmd.IsAvailableCommand() {
			continue
		}
		shown := false
		for _, args := range exampleArgs(cmd.Example) {
			run, rest, err := Root().Find(args)
			if err == nil {
				err = run.ParseFlags(rest)
			}
			if err == nil {
				err = run.ValidateArgs(run.Flags().Args())
			}
			if err == nil {
				err = run.ValidateFlagGroups()
			}
			if err != nil {
				t.Errorf("%s: example %q: %v", cmd.CommandPath(), args, err)
			}
			shown = shown || strings.HasPrefix(run.CommandPath(), cmd.CommandPath())
		}
		if !shown {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
	}
}

func TestServeHelpIsGroupedAndTyped(t *testing.T) {
	t.Parallel()
	serve, _, err := Root().Find([]string{"serve"})
	if err != nil {
		t.Fatal(err)
	}
	help := serve.UsageString()
	if !strings.Contains(help, serve.Example) || !strings.Contains(help, cmdline.FlagUsages(serve)) {
		t.Fatalf("the help lacks its examples or flags:\n%s", help)
	}
	rest := help
	for _, g := range config.Groups {
		for i, s := range g.Settings {
			want := "--" + s.Flag() + " "
			if i == 0 {
				want = g.Title + " flags:\n      " + want
			}
			var found bool
			if _, rest, found = strings.Cut(rest, want); !found {
				t.Fatalf("%q is missing or out of order:\n%s", want, help)
			}
		}
	}
	for _, want := range []string{"--quota-bytes size", "--quota-keys int", "--drain-delay duration", "--tls-key-file file", "--console  ", "--listen string"} {
		if !strings.Contains(help, want) {
			t.Errorf("the help lacks %q", want)
		}
	}
}
