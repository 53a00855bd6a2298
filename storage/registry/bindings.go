package registry

import (
	"strings"
	"unicode"

	"github.com/warifu/warifu/storage/claim"
)

// Limits on group bindings, which must fit in their tenant's row.
const (
	GroupBindingsMax = 50
	GroupBytesMax    = 512
)

// GroupBinding gives the members of an identity provider's group scopes in a tenant.
type GroupBinding struct {
	Group  string   `json:"group"`
	Scopes []string `json:"scopes"`
	// ID is random, and is replaced whenever the binding loses a scope. An ID that is gone and comes
	// back therefore reveals that a restore has undone a revocation.
	ID ID `json:"id"`
	// Version is that of the tenant's row after the binding last changed.
	Version int64      `json:"version"`
	Updated claim.Time `json:"updated_us"`
}

// ValidGroup reports whether name is printable text of 1 to GroupBytesMax bytes, without spaces at
// either end.
func ValidGroup(name string) bool {
	return name != "" && len(name) <= GroupBytesMax && name == strings.TrimSpace(name) &&
		!strings.ContainsFunc(name, func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) })
}
