package console

import (
	"embed"
	"io/fs"
)

// dist is the output of `make console`.
//
//go:embed all:dist
var dist embed.FS

// Files returns the web app that is embedded in the binary.
func Files() fs.FS {
	files, err := fs.Sub(dist, "dist")
	if err != nil {
		panic(err) // unreachable: the path is a valid constant
	}
	return files
}
