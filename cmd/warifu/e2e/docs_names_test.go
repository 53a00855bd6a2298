//go:build !race

package e2e

import (
	"cmp"
	"fmt"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cli"
)

// This checks inline code in the prose: package members, fields, methods and option names.
func TestSDKNamesInTheDocsExist(t *testing.T) {
	t.Parallel()
	imports := newSnippetImporter(t, token.NewFileSet())
	scopes := map[string]*types.Scope{}
	for _, path := range snippetImports {
		if strings.HasPrefix(path, module+"/sdk/go") {
			p, err := imports.Import(path)
			if err != nil {
				t.Fatal(err)
			}
			scopes[p.Name()] = p.Scope()
		}
	}
	found, words, pythonWords := 0, sdkWords(t, "sdk/go", ".go"), sdkWords(t, "sdk/python/src", ".py")
	for _, file := range documents(t) {
		for _, code := range inlineCode(t, file) {
			// A name is looked up in the Go SDK's types. On Python pages, and for option-like names in the
			// guides, it only has to occur as a word in that SDK's source.
			known, checked := knownName(scopes, code)
			if name := nameInText.FindStringSubmatch(code); name != nil && slices.Contains(pythonPages, file) && (checked || optionName.MatchString(code)) {
				known, checked = pythonWords[name[2]] || slices.Contains(foreignNames, code), true
			} else if !checked && strings.HasPrefix(file, "docs/build/") && optionName.MatchString(code) {
				known, checked = words[code] || slices.Contains(foreignNames, code), true
			}
			if checked {
				found++
				if !known {
					t.Errorf("%s mentions %s, which the SDK does not have", file, code)
				}
			}
		}
	}
	if found < 50 {
		t.Errorf("checked %d names, want at least 50", found)
	}
}

var (
	nameInText    = regexp.MustCompile(`^(?:(\w+)\.)?([A-Z]\w*)`)
	nameOfSDK     = regexp.MustCompile(`^(Err|With|Action)[A-Z]`)
	optionName    = regexp.MustCompile(`^(?:[A-Z][a-z]+){2,}$`)
	variableTypes = map[string]string{"client": "Client", "result": "Result", "grant": "Grant", "claim": "Claim", "server": "Server"}
)

// foreignNames look like options, but come from AWS, Twilio, a Python library or the TypeScript SDK.
var foreignNames = []string{
	"CallSid", "ExceptionGroup", "FunctionResponseTypes", "IdempotencyOptions", "MessageRetentionPeriod", "MessageSid",
	"RedirectResponse", "StrEnum", "TaskGroup",
}

var pythonPages = []string{"docs/build/celery.md", "docs/build/python.md", "docs/reference/python.md"}

// sdkWords returns every word in an SDK's source, including that of its separate modules.
func sdkWords(t *testing.T, dir, extension string) map[string]bool {
	t.Helper()
	sdk, word, words := os.DirFS(filepath.Join(repoRoot, dir)), regexp.MustCompile(`\w+`), map[string]bool{}
	err := fs.WalkDir(sdk, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, extension) || strings.HasSuffix(name, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(sdk, name)
		for _, w := range word.FindAll(text, -1) {
			words[string(w)] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return words
}

// knownName reports whether a name exists, and whether it is specific enough to look up.
func knownName(scopes map[string]*types.Scope, code string) (known, checked bool) {
	m := nameInText.FindStringSubmatch(code)
	switch {
	case m == nil:
		return false, false
	case m[1] == "":
		return scopes["warifu"].Lookup(m[2]) != nil, nameOfSDK.MatchString(m[2])
	case scopes[m[1]] != nil:
		return scopes[m[1]].Lookup(m[2]) != nil, true
	}
	for _, scope := range scopes {
		if of, isType := scope.Lookup(cmp.Or(variableTypes[m[1]], m[1])).(*types.TypeName); isType { // idemhttp.Grant is a function
			member, _, _ := types.LookupFieldOrMethod(types.NewPointer(of.Type()), true, of.Pkg(), m[2])
			known, checked = known || member != nil, true // several packages have a type Event
		}
	}
	return known, checked
}

// inlineCode returns the text between single backticks, outside fenced blocks.
func inlineCode(t *testing.T, file string) (all []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, file))
	if err != nil {
		t.Fatal(err)
	}
	prose := regexp.MustCompile("(?ms)^```.*?^```").ReplaceAllString(string(text), "")
	for _, m := range regexp.MustCompile("`([^`\n]+)`").FindAllStringSubmatch(prose, -1) {
		all = append(all, m[1])
	}
	return all
}

func TestCommandsAndFlagsInTheDocsExist(t *testing.T) {
	t.Parallel()
	tree := cli.Root()
	tree.InitDefaultCompletionCmd()
	found := 0
	for _, file := range documents(t) {
		lines := inlineCode(t, file)
		for _, b := range readBlocks(t, file) {
			if b.language != "go" {
				lines = append(lines, strings.Split(strings.ReplaceAll(b.text, "\\\n", " "), "\n")...)
			}
		}
		for _, line := range lines {
			command, _, _ := strings.Cut(line, " #")
			if args := strings.Fields(command); len(args) > 1 && args[0] == "warifu" {
				found++
				if err := checkCommandExists(tree, args[1:]); err != nil {
					t.Errorf("%s: %s: %v", file, line, err)
				}
			}
		}
	}
	if found < 30 {
		t.Errorf("checked %d commands, want at least 30", found)
	}
}

// checkCommandExists looks up a command and each of its flags before a "--". It skips
// arguments that are not lowercase words, such as "…".
func checkCommandExists(cmd *cobra.Command, args []string) error {
	if end := slices.Index(args, "--"); end >= 0 {
		args = args[:end]
	}
	for _, arg := range args {
		name, isFlag := strings.CutPrefix(arg, "--")
		switch {
		case isFlag:
			name, _, _ = strings.Cut(name, "=")
			if cmd.Flags().Lookup(name) == nil && cmd.InheritedFlags().Lookup(name) == nil && name != "help" {
				return fmt.Errorf("%s has no flag --%s", cmd.CommandPath(), name)
			}
		case cmd.HasSubCommands() && regexp.MustCompile(`^[a-z-]+$`).MatchString(arg):
			next, _, err := cmd.Find([]string{arg})
			if err != nil || next == cmd {
				return fmt.Errorf("%s has no command %s", cmd.CommandPath(), arg)
			}
			cmd = next
		}
	}
	return nil
}
