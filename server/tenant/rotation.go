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
	origin, rotations := t.originOf(keyID), 0
	if named := t.keys.Get(keyID); named != nil {
		rotations = named.rotations
	}
	var latest *credential
	for c := range t.keys.Values() {
		if c.origin != origin || c.rotations <= rotations || !c.valid(now) {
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

// SameChain reports whether two keys are the same or descend from the same key by rotations.
func (d *Directory) SameChain(a, b string) bool {
	t := d.table.Load()
	return t.originOf(a) == t.originOf(b)
}

// originOf returns the ID of the first key in a key's chain of rotations. That key is known by its
// ID even after it is deleted.
func (t *Table) originOf(keyID string) string {
	if c := t.keys.Get(keyID); c != nil && c.origin != "" {
		return c.origin
	}
	return keyID
}
