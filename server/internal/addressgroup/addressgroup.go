// Package addressgroup lets a verified email address stand where a sign-on group can, as
// "email:ann@example.com". Some providers, such as Google, report no groups.
package addressgroup

import "strings"

const prefix = "email:"

// Of returns the group whose only member is the owner of the address.
func Of(address string) string { return Canonical(prefix + address) }

// Is reports whether the group stands for an address.
func Is(group string) bool { return strings.HasPrefix(group, prefix) && strings.Contains(group, "@") }

// Canonical returns the form in which groups are compared. Only an address ignores case, and only
// that of ASCII letters: Unicode would fold the Kelvin sign of another address into a "k".
func Canonical(group string) string {
	if !Is(group) {
		return group
	}
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, group)
}
