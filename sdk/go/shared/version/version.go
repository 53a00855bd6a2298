// Package version gives Warifu's version to the binaries and the Go SDK.
package version

import (
	"regexp"
	"runtime/debug"
	"strings"
)

// Number is a copy of the file VERSION. `make set-version` writes it.
const Number = "0.2.0"

// Binary returns the version that a program reports: vX.Y.Z for a release, and otherwise
// vX.Y.Z+dev followed by the commit, if it is known. linked is the output of
// deploy/release/version.sh, or empty after a plain go build.
func Binary(linked string) string {
	if linked != "" {
		return linked
	}
	var module string
	if info, ok := debug.ReadBuildInfo(); ok {
		module = info.Main.Version
	}
	return fromModule(module)
}

var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})$`)

// fromModule converts the version that the go command recorded for the main module.
func fromModule(module string) string {
	version := "v" + Number
	if module == version {
		return version
	}
	version += "+dev"
	module, dirty := strings.CutSuffix(module, "+dirty")
	if match := pseudoVersion.FindStringSubmatch(module); match != nil {
		version += "." + match[1]
	}
	if dirty {
		version += ".dirty"
	}
	return version
}
