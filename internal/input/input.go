// Package input parses values and files as people write them. Flags, environment variables, the
// configuration, files for `warifu apply`, proxy routes and load test scenarios all use it, so that
// a spelling accepted in one place is accepted in the others. docs/reference/input.md lists the accepted
// forms.
package input

import "strings"

// noBreakSpaces lists the non-breaking spaces found in text pasted from web pages and word
// processors.
const noBreakSpaces = "\u00a0\u2007\u202f"

var spaces = strings.NewReplacer("\u00a0", " ", "\u2007", " ", "\u202f", " ")

func clean(text string) string { return strings.TrimSpace(spaces.Replace(text)) }
