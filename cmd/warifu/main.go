// Command warifu is the whole product in one binary: the server (dev, serve), the operator's tools
// and a way to run a command once per event (once).
//
// Only its internal packages read the server's flags and environment variables, and choose its
// storage driver. Start reading at internal/cli.
package main

import (
	"os"

	"github.com/warifu/warifu/cmd/warifu/internal/cli"
)

// buildVersion is set with -ldflags "-X main.buildVersion=…". See sdk/go/shared/version.
var buildVersion string

func main() { os.Exit(cli.Main(buildVersion)) }
