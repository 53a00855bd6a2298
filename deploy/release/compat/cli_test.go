package compat

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The test walks the help of the released binary, and expects each command, alias
// and flag in the help of the current one. Hidden commands and flags are not public.
func TestReleasedCommandsAndFlagsStillExist(t *testing.T) {
	t.Parallel()
	var commands, flags int
	var breaks []string
	for queue := [][]string{nil}; len(queue) > 0; queue = queue[1:] {
		path := queue[0]
		name := strings.Join(slices.Concat([]string{"warifu"}, path), " ")
		old, err := readHelp(t.TempDir(), released.binary, path)
		if err != nil {
			t.Fatal(err)
		}
		// For an unknown subcommand, cobra fails or prints the help of its parent.
		now, err := readHelp(t.TempDir(), current.binary, path)
		if err != nil || len(old.names) > 0 && !slices.Contains(now.names, old.names[0]) {
			t.Logf("%s: names %q, error %v", name, now.names, err)
			breaks = append(breaks, name+" was removed")
			continue
		}
		for _, change := range old.changesIn(now) {
			breaks = append(breaks, name+": "+change)
		}
		for _, sub := range old.subcommands {
			queue = append(queue, slices.Concat(path, []string{sub}))
		}
		commands, flags = commands+1, flags+len(old.flags)
	}
	if commands < 2 || flags <= commands { // every command has --help
		t.Error("cannot parse the released help")
	}
	t.Logf("compared %d commands and %d flags", commands, flags)
	requireListed(t, "command", breaks)
}

// help is the parsed output of --help.
type help struct {
	names       []string // the command's name and aliases
	subcommands []string
	flags       map[string]flagSpec
}

func (h help) changesIn(now help) (changes []string) {
	for _, alias := range h.names {
		if !slices.Contains(now.names, alias) {
			changes = append(changes, "alias "+alias+" was removed")
		}
	}
	for long, want := range h.flags {
		switch got, ok := now.flags[long]; {
		case !ok:
			changes = append(changes, "flag "+long+" was removed")
		case got.needsValue != want.needsValue || want.short != "" && got.short != want.short:
			changes = append(changes, fmt.Sprintf("flag %s changed from %+v to %+v", long, want, got))
		}
	}
	return changes
}

// flagSpec leaves out the type in the help, which is only a label.
type flagSpec struct {
	short      string
	needsValue bool
}

var (
	flagLine    = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[\w-]+)(?:\[=true\|false\])?(?: (\S+))?  `)
	commandLine = regexp.MustCompile(`(?m)^  (?:warifu )?([a-z][\w-]*) `)
	usageLine   = regexp.MustCompile(`^Usage:\n  (?:[a-z][\w-]* )*?([a-z][\w-]*)(?: [^a-z]|\n|$)`)
)

func readHelp(dir, binary string, path []string) (help, error) {
	text, err := output(command(dir, nil, binary, slices.Concat(path, []string{"--help"})...))
	h := help{flags: map[string]flagSpec{}}
	start := strings.LastIndex(text, "Usage:\n")
	if err != nil || start < 0 { // a help topic has no usage section
		return h, err
	}
	for section := range strings.SplitSeq(text[start:], "\n\n") {
		title, body, _ := strings.Cut(section, "\n")
		if strings.HasSuffix(title, " flags:") {
			title = "Flags:"
		}
		switch title {
		case "Usage:":
			h.names = append(h.names, usageLine.FindStringSubmatch(section)[1])
		case "Aliases:":
			h.names = append(h.names, strings.Split(strings.TrimSpace(body), ", ")...)
		case "Flags:", "Global Flags:":
			for _, m := range flagLine.FindAllStringSubmatch(body, -1) {
				h.flags[m[2]] = flagSpec{m[1], m[3] != "" && !strings.Contains(m[3], "[=")}
			}
		case "Examples:":
		default: // a group of commands
			for _, m := range commandLine.FindAllStringSubmatch(body, -1) {
				h.subcommands = append(h.subcommands, m[1])
			}
		}
	}
	return h, nil
}

func TestReleasedSettingsKeepTheirNamesAndDefaults(t *testing.T) {
	t.Parallel()
	old, now := readSettings(t, released.binary), readSettings(t, current.binary)
	var breaks []string
	for key, want := range old {
		switch got, ok := now[key]; {
		case !ok:
			breaks = append(breaks, key+" was removed")
		case got.names != want.names:
			breaks = append(breaks, fmt.Sprintf("%s: variable and flag changed from %s to %s", key, want.names, got.names))
		case got.byDefault != want.byDefault:
			breaks = append(breaks, fmt.Sprintf("%s: default changed from %q to %q", key, want.byDefault, got.byDefault))
		}
	}
	t.Logf("compared %d settings", len(old))
	requireListed(t, "setting", breaks)
}

type setting struct{ names, byDefault string }

// readSettings parses the table of `warifu config print` by column, because a default can be empty.
func readSettings(t *testing.T, binary string) map[string]setting {
	t.Helper()
	header, rows, _ := strings.Cut(run(t, t.TempDir(), nil, binary, "config", "print"), "\n")
	start, end := strings.Index(header, "DEFAULT"), strings.Index(header, "MEANING")
	settings := map[string]setting{}
	for row := range strings.Lines(rows) {
		if start < 0 || end < start || len(row) < end {
			t.Fatalf("cannot parse the setting %q under %q", row, header)
		}
		names := strings.Fields(row[:start])
		settings[names[0]] = setting{strings.Join(names[1:], " "), strings.TrimSpace(row[start:end])}
	}
	if len(settings) == 0 {
		t.Fatalf("%s lists no settings", binary)
	}
	return settings
}
