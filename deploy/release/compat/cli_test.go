package compat

import (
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
	for queue := [][]string{nil}; len(queue) > 0; queue = queue[1:] {
		path := queue[0]
		name := strings.Join(slices.Concat([]string{"warifu"}, path), " ")
		old, err := readHelp(t.TempDir(), released.binary, path)
		if err != nil {
			t.Fatal(err)
		}
		now, err := readHelp(t.TempDir(), current.binary, path)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		// For an unknown subcommand, cobra prints the help of its parent.
		for _, alias := range old.names {
			if !slices.Contains(now.names, alias) {
				t.Errorf("%s: command or alias %q was removed", name, alias)
			}
		}
		for long, want := range old.flags {
			switch got, ok := now.flags[long]; {
			case !ok:
				t.Errorf("%s: flag %s was removed", name, long)
			case got.needsValue != want.needsValue || want.short != "" && got.short != want.short:
				t.Errorf("%s: flag %s changed from %+v to %+v", name, long, want, got)
			}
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
}

// help is the parsed output of --help.
type help struct {
	names       []string // the command's name and aliases
	subcommands []string
	flags       map[string]flagSpec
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

func TestReleasedSettingsKeepTheirKeyVariableAndFlag(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	row := regexp.MustCompile(`(?m)^(\w+) +(WARIFU_\w+) +(--[\w-]+)`)
	settings := func(binary string) (all []string) {
		for _, m := range row.FindAllStringSubmatch(run(t, dir, nil, binary, "config", "print"), -1) {
			all = append(all, strings.Join(m[1:], " "))
		}
		return all
	}
	old, now := settings(released.binary), settings(current.binary)
	if len(old) == 0 {
		t.Fatal("cannot parse the released settings")
	}
	for _, setting := range old {
		if !slices.Contains(now, setting) {
			t.Errorf("setting was removed or renamed: %s", setting)
		}
	}
	t.Logf("compared %d settings", len(old))
}
