package tenant

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// MemberKeyID is the KeyID of a principal whose scopes come from group bindings.
const MemberKeyID = "sso"

const (
	groupHashBytes = 12
	groupHashChars = 16 // in base64
	// groupsMax lets Groups fit in a session's registry note.
	groupsMax = 160
)

// Groups is a person's groups at the identity provider, as concatenated hashes. The names would not
// fit in a session.
type Groups string

func groupHash(name string) string {
	sum := sha256.Sum256([]byte(name))
	return base64.RawURLEncoding.EncodeToString(sum[:groupHashBytes])
}

// Groups encodes group names. It includes groups without a binding, so that a later binding applies
// to an open session. If there are too many, it drops those first.
func (t *Table) Groups(names []string) Groups {
	bound := map[string]bool{}
	for owner := range t.byID.Values() {
		for hash := range owner.groups {
			bound[hash] = true
		}
	}
	var first, rest []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if hash := groupHash(name); bound[hash] {
			first = append(first, hash)
		} else {
			rest = append(rest, hash)
		}
	}
	all := slices.Concat(first, rest)
	return Groups(strings.Join(all[:min(len(all), groupsMax)], ""))
}

// boundGroups returns the scopes of each binding by group hash. It ignores scopes that it does not
// know, and those that no tenant may have.
func boundGroups(bindings []registry.GroupBinding) map[string]Scope {
	if len(bindings) == 0 {
		return nil
	}
	groups := make(map[string]Scope, len(bindings))
	for _, b := range bindings {
		groups[groupHash(b.Group)] = ScopesOf(b.Scopes) &^ ScopeAdminPlatform
	}
	return groups
}

// ScopesOf returns the set of the named scopes, without the unknown ones.
func ScopesOf(names []string) (all Scope) {
	for _, name := range names {
		s, _ := ParseScope(name)
		all |= s
	}
	return all
}

// member combines the tenant's bindings for the groups. It returns nil if there are none.
//
// key is the person's API key, or nil. If it belongs to the tenant, its scopes are added. A key with
// a consumer prefix adds none, because they would then apply to every consumer.
func (t *Tenant) member(groups Groups, key *Principal) *Principal {
	var scopes Scope
	for rest := string(groups); len(rest) >= groupHashChars && t.groups != nil; rest = rest[groupHashChars:] {
		scopes |= t.groups[rest[:groupHashChars]]
	}
	if scopes == 0 || !t.acceptsKeys() {
		return nil
	}
	if key != nil && key.Tenant != nil && key.Tenant.ID == t.ID && key.ConsumerPrefix == "" {
		scopes |= key.Scopes
	}
	return &Principal{Tenant: t, KeyID: MemberKeyID, Scopes: scopes, Stored: true}
}

// Member returns a person's principal in the named tenant, if one of the groups is bound to it.
// keyID is the API key that the sign-on settings give the person, or "".
func (d *Directory) Member(name string, groups Groups, keyID string, now time.Time) (*Principal, bool) {
	t, ok := d.Tenant(name)
	if !ok {
		return nil, false
	}
	key, _ := d.Current(keyID, now)
	p := t.member(groups, key)
	return p, p != nil
}

// Memberships is like Member for all tenants, and sorts the result by tenant name.
func (d *Directory) Memberships(groups Groups, keyID string, now time.Time) (all []*Principal) {
	if groups == "" {
		return nil
	}
	key, _ := d.Current(keyID, now)
	for t := range d.Table().Tenants() {
		if p := t.member(groups, key); p != nil {
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b *Principal) int { return cmp.Compare(a.Tenant.Name, b.Tenant.Name) })
	return all
}
