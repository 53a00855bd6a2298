// Command setversion writes the version to every file that needs a copy of it. Run it in the root
// of the repository. Without an argument, it copies the version in the file VERSION.
//
//	setversion [X.Y.Z[-PRERELEASE]]
package main

import (
	"fmt"
	"io/fs"
	"log"
	"os"
	"regexp"
	"strings"
)

// validVersion is a semantic version without build metadata, which Go tags cannot have. A prerelease
// has no further hyphen, because deb and rpm give that character another meaning.
// From major version 2, Go needs new module paths.
var validVersion = regexp.MustCompile(`^[01](\.(0|[1-9]\d*)){2}(-[a-z][a-z0-9]*(\.(0|[1-9]\d*))*)?$`)

func main() {
	log.SetFlags(0)
	if len(os.Args) > 2 {
		log.Fatal("usage: setversion [VERSION]")
	}
	files, err := outdated(os.DirFS("."), strings.Join(os.Args[1:], ""))
	if err != nil {
		log.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			log.Fatal(err)
		}
	}
}

// versionCopy is text that depends on the version. It lies between the two groups of pattern.
type versionCopy struct{ glob, pattern, text string }

func copies(version string) []versionCopy {
	const (
		npmPackage = `("name": "@warifu/client",\s+"version": ")[^"]+(")`
		goRequire  = `(github\.com/warifu/warifu\S* v)\S+(\s)`
	)
	prerelease, npmTag := "false", ""
	if strings.Contains(version, "-") {
		prerelease, npmTag = "true", ",\n    \"tag\": \"next\"" // npm's default is "latest"
	}
	return []versionCopy{
		{"VERSION", `^()\S+(\s*)$`, version},
		{"sdk/go/shared/version/version.go", `(const Number = ")[^"]+(")`, version},
		{"sdk/typescript/src/version.ts", `(const version = ")[^"]+(")`, version},
		{"package*.json", npmPackage, version},
		{"sdk/typescript/package*.json", npmPackage, version},
		{"sdk/typescript/package.json", `("access": "public")[^}]*?(\s+})`, npmTag},
		{"sdk/python/pyproject.toml", `(\nversion = ")[^"]+(")`, version},
		{"deploy/helm/warifu/Chart.yaml", `(\nversion: )\S+(\n)`, version},
		{"deploy/helm/warifu/Chart.yaml", `(\nappVersion: ")[^"]+(")`, version},
		{"deploy/helm/warifu/Chart.yaml", `(artifacthub\.io/prerelease: ")\w+(")`, prerelease},
		// Users ignore a module's replace directives, and get the versions that it requires.
		{"go.mod", goRequire, version},
		{"sdk/go/go.mod", goRequire, version},
		{"sdk/go/*/go.mod", goRequire, version},
		{"sdk/go/*/*/go.mod", goRequire, version},
		{"cmd/warifu-relay/go.mod", goRequire, version},
		{"api/validate/go.mod", goRequire, version},
		{"deploy/observability/go.mod", goRequire, version},
		{"deploy/release/compat/go.mod", goRequire, version},
		{"deploy/terraform/check/go.mod", goRequire, version},
		{"examples/*/go.mod", goRequire, version},
	}
}

// outdated returns the new text of each file that has another version. An empty version selects
// the one in the file VERSION.
func outdated(root fs.FS, version string) (map[string]string, error) {
	if version == "" {
		text, err := fs.ReadFile(root, "VERSION")
		if err != nil {
			return nil, err
		}
		version = strings.TrimSpace(string(text))
	}
	if !validVersion.MatchString(version) {
		return nil, fmt.Errorf("%q is not a version such as 1.2.3 or 1.2.3-rc.1, with the major version 0 or 1", version)
	}
	files := map[string]string{}
	for _, c := range copies(version) {
		if err := c.update(root, files); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// update adds its changes to those in files.
func (c versionCopy) update(root fs.FS, files map[string]string) error {
	names, _ := fs.Glob(root, c.glob) // an invalid pattern matches nothing
	if len(names) == 0 {
		return fmt.Errorf("no file matches %s", c.glob)
	}
	pattern := regexp.MustCompile(c.pattern)
	for _, name := range names {
		text, changed := files[name]
		if !changed {
			content, err := fs.ReadFile(root, name)
			if err != nil {
				return err
			}
			text = string(content)
		}
		if !pattern.MatchString(text) {
			return fmt.Errorf("%s has no text that matches %s", name, c.pattern)
		}
		if updated := pattern.ReplaceAllString(text, "${1}"+c.text+"${2}"); updated != text {
			files[name] = updated
		}
	}
	return nil
}
