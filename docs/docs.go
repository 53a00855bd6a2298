// Package docs embeds the documentation for the server. It lives here because
// a package can embed only files under its own directory.
package docs

import "embed"

// Files holds the pages and the images they use. A test in server/docs fails if a directory is
// missing from this list.
//
//go:embed README.md start build operate reference runbooks design images/event-history.png images/performance.svg
var Files embed.FS
