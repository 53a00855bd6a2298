// Command check generates the tables in each Terraform module's README, and the embedded store's
// StatefulSet. Its tests check the modules and examples, as ../README.md describes. It is a separate
// Go module, because nothing else needs Terraform's parser.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/terraform-config-inspect/tfconfig"
)

// These markers enclose the generated part of a README.
const (
	begin = "<!-- tables: written by `make terraform-docs` -->\n"
	end   = "<!-- end of tables -->\n"
)

var errNoTables = errors.New("no place for the tables")

func main() {
	modules := flag.String("modules", "../modules", "directory that contains the modules")
	flag.Parse()
	if err := write(*modules); err != nil {
		fmt.Fprintln(os.Stderr, "check:", err)
		os.Exit(1) //nolint:forbidigo // it is a program
	}
}

func write(modules string) error {
	files, err := generate(modules)
	for name, text := range files {
		err = errors.Join(err, os.WriteFile(name, []byte(text), 0o644)) //nolint:gosec // source files are public
	}
	return err
}

// generate returns the contents of the generated files by path.
func generate(modules string) (map[string]string, error) {
	set, err1 := statefulSet(modules)
	folders, err2 := filepath.Glob(filepath.Join(modules, "*"))
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	files := map[string]string{filepath.Join(modules, statefulSetFile): set}
	for _, folder := range folders {
		name := filepath.Join(folder, "README.md")
		text, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		if files[name], err = withTables(string(text), folder); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return files, nil
}

// withTables returns readme with its tables regenerated from the Terraform module in folder.
func withTables(readme, folder string) (string, error) {
	before, rest, ok := strings.Cut(readme, begin)
	_, after, closed := strings.Cut(rest, end)
	if !ok || !closed {
		return "", errNoTables
	}
	module, faults := tfconfig.LoadModule(folder)
	if faults.HasErrors() {
		return "", faults.Err()
	}
	var b strings.Builder
	b.WriteString(before + begin + "\n## Variables\n\n| Name | Type | Default | Description |\n|---|---|---|---|\n")
	for _, name := range slices.Sorted(maps.Keys(module.Variables)) {
		v := module.Variables[name]
		given := "**required**"
		if !v.Required {
			text, err := json.Marshal(v.Default)
			if err != nil {
				return "", err
			}
			given = "`" + string(text) + "`"
		}
		fmt.Fprintf(&b, "| `%s` | `%s` | %s | %s |\n", name, kind(v.Type), given, cell(v.Description))
	}
	b.WriteString("\n## Outputs\n\n| Name | Description |\n|---|---|\n")
	for _, name := range slices.Sorted(maps.Keys(module.Outputs)) {
		o := module.Outputs[name]
		meaning := cell(o.Description)
		if o.Sensitive {
			meaning += " (sensitive)"
		}
		fmt.Fprintf(&b, "| `%s` | %s |\n", name, meaning)
	}
	b.WriteString("\n" + end + after)
	return b.String(), nil
}

// cell puts text on one line and escapes it for a Markdown table cell.
func cell(text string) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(text), " "), "|", `\|`)
}

// kind formats a Terraform type on one line, with commas between an object's attributes.
func kind(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		line = strings.Join(strings.Fields(line), " ")
		if opened := b.Len() == 0 || strings.HasSuffix(b.String(), "{"); !opened && !strings.HasPrefix(line, "}") {
			b.WriteString(",")
		}
		if b.Len() > 0 {
			b.WriteString(" ")
		}
		b.WriteString(line)
	}
	return cell(b.String())
}
