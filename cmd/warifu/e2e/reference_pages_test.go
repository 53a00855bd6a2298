//go:build !race

package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	openapi "github.com/warifu/warifu/api"
	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/cli"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/server/fault"
)

// TestReferenceOfCommands: a page for each command, with what its --help says, and
// none for a command that is gone.
func TestReferenceOfCommands(t *testing.T) {
	t.Parallel()
	tree := cli.Root()
	tree.InitDefaultCompletionCmd()
	pages := map[string]string{}
	index := "# Commands\n\n" + madeOf + fenced(tree.Long) + "\n| Command | Description |\n|---|---|\n"
	for _, cmd := range tree.Commands() {
		if (cmd.IsAvailableCommand() || cmd.IsAdditionalHelpTopicCommand()) && cmd.Name() != "help" {
			page := cmd.Name() + ".md"
			pages["cli/"+page] = "# " + cmd.CommandPath() + "\n\n" + madeOf + commandText(cmd, 2)
			index += fmt.Sprintf("| [`%s`](%s) | %s |\n", cmd.CommandPath(), page, cmd.Short)
		}
	}
	pages["cli/README.md"] = index
	holdPages(t, pages)
	there, err := filepath.Glob(filepath.Join(root, reference, "cli", "*.md"))
	if err != nil || len(there) != len(pages) || len(pages) < 20 {
		t.Errorf("%d pages are there, and %d commands (%v)", len(there), len(pages), err)
	}
}

// commandText describes a command, and those below it under headings.
func commandText(cmd *cobra.Command, level int) string {
	text := cmd.Short + ".\n\n" + fenced(cmd.UseLine())
	if cmd.Long != "" {
		text += "\n" + fenced(cmd.Long)
	}
	if cmd.Example != "" {
		text += "\n" + fenced(cmd.Example)
	}
	cmd.InitDefaultHelpFlag()
	text += "\n" + fenced(cmdline.FlagUsages(cmd))
	for _, below := range cmd.Commands() {
		if below.IsAvailableCommand() {
			text += "\n" + strings.Repeat("#", level) + " " + below.CommandPath() + "\n\n" + commandText(below, min(level+1, 4))
		}
	}
	return text
}

// fenced is text as it is; "text" is no snippet that a test would run.
func fenced(text string) string { return "```text\n" + strings.Trim(text, "\n") + "\n```\n" }

// TestReferenceOfSettings: every setting, with its defaults.
func TestReferenceOfSettings(t *testing.T) {
	t.Parallel()
	text := "# Settings\n\n" + madeOf + "These settings configure `warifu serve` and `warifu dev`. Flags override environment variables, which\n" +
		"override the YAML file. An unknown name is an error. Only the file can define `tenants`; see [`warifu serve`](cli/serve.md).\n" +
		"[Input formats](../input.md) lists the forms that each type accepts.\n"
	value := func(s string) string {
		if s == "" {
			return ""
		}
		return "`" + s + "`"
	}
	for _, g := range config.Groups {
		text += "\n## " + g.Title + "\n\n| Setting | Variable, flag | Type | `serve` default | `dev` default | Description |\n|---|---|---|---|---|---|\n"
		for _, s := range g.Settings {
			text += fmt.Sprintf("| `%s` | `%s`, `--%s` | %s | %s | %s | %s |\n", s.Key, s.Variable(), s.Flag(), s.Type(), value(s.Serve), value(s.Dev), tableText(s.Help))
		}
	}
	holdPages(t, map[string]string{"config.md": text})
}

// TestReferenceOfErrors: every reason, with what it means for who called.
func TestReferenceOfErrors(t *testing.T) {
	t.Parallel()
	var described struct {
		Components struct {
			Schemas map[string]struct{ Description string }
		}
	}
	if err := json.Unmarshal(openapi.OpenAPI, &described); err != nil {
		t.Fatal(err)
	}
	meanings := map[string]string{}
	for line := range strings.SplitSeq(described.Components.Schemas["warifu.v1.Reason"].Description, "\n") {
		if name, meaning, found := strings.Cut(line, ": "); found {
			meanings[name] = meaning
		}
	}
	text := "# Errors\n\n" + madeOf + "An error means that the server returned no decision. The error's first detail is an\n" +
		"[ErrorInfo](rpc/claim-service.md#errorinfo) with one of these reasons.\n\n" +
		"*Not applied* guarantees that the call changed nothing. Without it the outcome is unknown: resend the request with the\n" +
		"same attempt ID to find out. The table shows the usual value. OVERLOADED, STORE_FULL and CLOCK_SUSPECT can also follow\n" +
		"a write with an unknown outcome, so always read the field.\n\n" +
		"| Reason | Code | Not applied | Retry after | Description |\n|---|---|---|---|---|\n"
	for _, number := range reasons() {
		f, name := fault.New(number, ""), number.String()
		if meanings[name] == "" {
			t.Errorf("nothing is said of %s", name)
		}
		after, applied := "", ""
		if f.RetryAfter() > 0 {
			after = f.RetryAfter().String()
		}
		if f.NotApplied() {
			applied = "yes"
		}
		text += fmt.Sprintf("| `%s` | `%s` | %s | %s | %s |\n", strings.TrimPrefix(name, "REASON_"), f.Code(), applied, after, tableText(meanings[name]))
	}
	holdPages(t, map[string]string{"errors.md": text})
}

// reasons are all but the one that says nothing.
func reasons() (all []warifuv1.Reason) {
	for number := range warifuv1.Reason_name {
		if number != 0 {
			all = append(all, warifuv1.Reason(number))
		}
	}
	slices.Sort(all)
	return all
}
