// Package docs carries the pages of this folder, for whoever serves them: what is
// embedded has to be below the package that does so.
package docs

import "embed"

// Files are the pages. A new folder has to be named here; a test of server/docs
// finds the one that was forgotten.
//
//go:embed *.md design reference runbooks
var Files embed.FS
