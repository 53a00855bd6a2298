//go:build !race

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/warifu/warifu/cmd/warifu/internal/cli"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
)

// sharedFlags are the sections of flags.md. Each takes its descriptions from the command in from.
var sharedFlags = []struct {
	title, from string
	names       []string
}{
	{"Connection", "consumers delete", connectionFlags},
	{"Output and tenant", "consumers delete", []string{"output", "tenant"}},
	{"Changes", "consumers apply-retention", []string{"reason", "dry-run", "yes", "change-id", "expected-version"}},
	{"Lists", "consumers list", []string{"page-size", "page-token", "resume-from"}},
}

var connectionFlags = []string{"url", "api-key-file", "context", "ca-file", "client-cert-file", "client-key-file", "timeout"}

// The test generates the pages from the command tree, and compares them with those in docs/reference.
func TestReferenceHasACurrentPageForEachCommand(t *testing.T) {
	t.Parallel()
	tree := cli.Root()
	tree.InitDefaultCompletionCmd()
	flagsPage, shared := describeSharedFlags(t, tree)
	pages := map[string]string{"cli/flags.md": flagsPage}
	index := "# Commands\n\n" + generatedNotice + fenced(tree.Long) + "\nMany commands take the [shared flags](flags.md).\n\n| Command | Description |\n|---|---|\n"
	for _, cmd := range tree.Commands() {
		if (cmd.IsAvailableCommand() || cmd.IsAdditionalHelpTopicCommand()) && cmd.Name() != "help" {
			page := cmd.Name() + ".md"
			pages["cli/"+page] = "# " + cmd.CommandPath() + "\n\n" + generatedNotice + commandText(cmd, shared, 2)
			index += fmt.Sprintf("| [`%s`](%s) | %s |\n", cmd.CommandPath(), page, cmd.Short)
		}
	}
	pages["cli/README.md"] = index
	checkGeneratedPages(t, pages)
	onDisk, err := filepath.Glob(filepath.Join(repoRoot, referenceDir, "cli", "*.md"))
	if err != nil || len(onDisk) != len(pages) || len(pages) < 20 {
		t.Errorf("%d pages exist, want the %d generated ones and at least 20 (error %v)", len(onDisk), len(pages), err)
	}
}

// describeSharedFlags returns flags.md and the flags that it describes.
func describeSharedFlags(t *testing.T, tree *cobra.Command) (string, *pflag.FlagSet) {
	t.Helper()
	page := "# Shared flags\n\n" + generatedNotice + "A command's page names the shared flags that it takes. The page describes a flag itself if its\n" +
		"meaning or default differs. Every command takes `--help`.\n"
	all := &pflag.FlagSet{}
	for _, section := range sharedFlags {
		from, _, err := tree.Find(strings.Fields(section.from))
		if err != nil {
			t.Fatal(err)
		}
		described := &cobra.Command{}
		for _, name := range section.names {
			f := from.Flags().Lookup(name)
			if f == nil {
				t.Fatalf("%s has no flag --%s", from.CommandPath(), name)
			}
			described.Flags().AddFlag(f)
			all.AddFlag(f)
		}
		page += "\n## " + section.title + "\n\n" + fenced(cmdline.FlagUsages(described))
	}
	return page, all
}

// commandText describes a command, and its subcommands under headings.
func commandText(cmd *cobra.Command, shared *pflag.FlagSet, level int) string {
	text := cmd.Short + ".\n"
	if !cmd.HasAvailableSubCommands() && cmd.Runnable() {
		text += "\n`" + cmd.UseLine() + "`\n"
	}
	own, references := splitFlags(cmd, shared)
	for _, part := range []string{cmd.Long, cmd.Example, cmdline.FlagUsages(own)} {
		if part != "" {
			text += "\n" + fenced(part)
		}
	}
	if len(references) > 0 {
		text += "\n" + strings.Join(references, "\n") + "\n"
	}
	for _, below := range cmd.Commands() {
		if below.IsAvailableCommand() {
			text += "\n" + strings.Repeat("#", level) + " " + below.CommandPath() + "\n\n" + commandText(below, shared, min(level+1, 4))
		}
	}
	return text
}

// splitFlags returns a command with the flags that only cmd's page describes, and sentences that
// link to the others.
func splitFlags(cmd *cobra.Command, shared *pflag.FlagSet) (own *cobra.Command, references []string) {
	settings := settingDescriptions()
	connects := !slices.ContainsFunc(connectionFlags, func(name string) bool { return cmd.Flags().Lookup(name) == nil })
	var sharedNames, settingNames []string
	if connects {
		sharedNames = []string{"connection"}
	}
	own = &cobra.Command{}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		common := shared.Lookup(f.Name)
		switch {
		case f.Hidden || f.Name == "help":
		case settings[f.Name] != "" && strings.HasPrefix(f.Usage, settings[f.Name]):
			settingNames = append(settingNames, "`--"+f.Name+"`")
		case common == nil || common.Usage != f.Usage || common.DefValue != f.DefValue || common.Shorthand != f.Shorthand:
			own.Flags().AddFlag(f)
		case !connects || !slices.Contains(connectionFlags, f.Name):
			sharedNames = append(sharedNames, "`--"+f.Name+"`")
		}
	})
	if len(sharedNames) > 0 {
		references = append(references, "[Shared flags](flags.md): "+strings.Join(sharedNames, ", ")+".")
	}
	if len(settingNames) == len(settings) {
		references = append(references, "Every [setting](../config.md) is also a flag.")
	} else if len(settingNames) > 0 {
		references = append(references, "[Settings](../config.md): "+strings.Join(settingNames, ", ")+".")
	}
	return own, references
}

// settingDescriptions maps each setting's flag to its description in config.md.
func settingDescriptions() map[string]string {
	all := map[string]string{}
	for _, group := range config.Groups {
		for _, s := range group.Settings {
			all[s.Flag()] = s.Help
		}
	}
	return all
}

// fenced returns a block of plain text, which no test runs.
func fenced(text string) string { return "```text\n" + strings.Trim(text, "\n") + "\n```\n" }
