package tenant

import (
	"cmp"
	"time"
)

// Successor returns the principal of the key with this ID while that key is valid. After that, it
// returns the latest valid key that rotations have made from it.
func (d *Directory) Successor(keyID string, now time.Time) (*Principal, bool) {
	if p, ok := d.Current(keyID, now); ok {
		return p, true
	}
	t := d.table.Load()
	origin, rotations := keyID, 0 // the first key of a chain is known by its ID even after it is deleted
	if named := t.keys[keyID]; named != nil {
		origin, rotations = cmp.Or(named.origin, keyID), named.rotations
	}
	var latest *credential
	for _, c := range t.keys {
		if c.origin == "" || c.origin != origin || c.rotations <= rotations || !c.valid(now) {
			continue
		}
		if latest == nil || cmp.Or(cmp.Compare(c.rotations, latest.rotations), cmp.Compare(c.principal.KeyID, latest.principal.KeyID)) > 0 {
			latest = c
		}
	}
	if latest == nil {
		return nil, false
	}
	return d.Current(latest.principal.KeyID, now)
}
