// Package idem holds what idemhttp shares with the packages under it.
package idem

import "fmt"

// ClaimError means that a valid token lacks a claim of the principal. Unlike other errors about a
// principal, its text is sent to the client.
type ClaimError struct{ Name string }

func (e *ClaimError) Error() string {
	return fmt.Sprintf("the token's claim %q must be a non-empty string or an integer below 2^53", e.Name)
}
