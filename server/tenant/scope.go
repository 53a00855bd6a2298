package tenant

import (
	"math/bits"
	"slices"
)

// Scope is a set of permissions for an API key.
type Scope uint8

// The scopes are separate so that a worker's key need not be able to browse results, resolve claims
// or create keys.
const (
	ScopeClaim         Scope = 1 << iota // claim, complete, extend, release, read policies
	ScopeRead                            // look up and list records, results included
	ScopeResolve                         // resolve claims in doubt, and forget records
	ScopeAdminTenant                     // manage one tenant's consumers and keys, and read its audit log
	ScopeAdminPlatform                   // manage all tenants; only for platform admin keys
	scopeEnd

	// ScopeDefault applies to keys in the configuration file that list no scopes.
	ScopeDefault = ScopeClaim | ScopeRead
	scopesKnown  = scopeEnd - 1
)

// scopeNames is in bit order. The names appear in stored rows and configuration files, so they must
// not change.
var scopeNames = [...]string{"claim", "read", "resolve", "admin:tenant", "admin:platform"}

// Has reports whether s contains all the given scopes.
func (s Scope) Has(want Scope) bool { return s&want == want }

// Names returns the names of the scopes in s, in a fixed order. Bits that have
// no name are left out.
func (s Scope) Names() []string {
	names := make([]string, 0, bits.OnesCount8(uint8(s)))
	for i, name := range scopeNames {
		if s.Has(1 << i) {
			names = append(names, name)
		}
	}
	return names
}

// ParseScope returns the scope of that name: "claim", "read", "resolve",
// "admin:tenant" or "admin:platform".
func ParseScope(name string) (Scope, bool) {
	if i := slices.Index(scopeNames[:], name); i >= 0 {
		return 1 << i, true
	}
	return 0, false
}
