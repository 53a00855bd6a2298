package console

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/addressgroup"
	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/server/tenant"
)

const (
	// tenantHeader names the tenant that a browser tab shows, or platformTenant. Tabs share the
	// session cookie, so the session cannot hold that choice.
	tenantHeader   = "Warifu-Tenant"
	platformTenant = "*"
	// keylessPrefix starts what stands for the key ID in a session without an API key. No key has
	// such an ID, so a release without group bindings rejects the session.
	keylessPrefix = "sso_"
)

// keylessID differs by person, so that the limit on a key's sessions applies to each.
func keylessID(person string) string {
	sum := sha256.Sum256([]byte(person))
	return keylessPrefix + hex.EncodeToString(sum[:16])
}

// sessionSecret implements secrets for sessions with and without an API key.
func (c *Console) sessionSecret(keyID, purpose string) ([]byte, bool) {
	if !strings.HasPrefix(keyID, keylessPrefix) {
		return c.Directory.Secret(keyID, purpose)
	}
	if c.signOn == nil {
		return nil, false
	}
	return c.signOn.secret(keyID, purpose)
}

// newOwner returns the owner of a new session for the user. The first grant with a usable key applies.
func (c *Console) newOwner(ctx context.Context, user *oidcUser) session.Owner {
	_ = c.CatchUp(ctx) // a binding may be new; if this fails, the cached ones apply
	owner := session.Owner{KeyID: keylessID(user.person), Person: user.person, Name: user.name, Groups: c.Directory.Table().Groups(user.groups)}
	for _, g := range c.signOn.Grants {
		if !slices.Contains(user.groups, addressgroup.Canonical(g.Group)) {
			continue
		}
		key, ok := c.Directory.Successor(g.KeyID, c.Clock())
		if !ok || roleOf(key.Scopes) == "" {
			c.Logger.Warn("console: a group's API key is invalid or lacks a scope that the console requires", "group", g.Group, "key", g.KeyID)
			continue
		}
		owner.KeyID, owner.Group = key.KeyID, g.Group
		break
	}
	return owner
}

// access is what a session may do at one moment. It is never stored, so that a change to a key, a
// binding or a tenant applies to the next call.
type access struct {
	key *tenant.Principal // nil if the session has no valid API key
	// memberships has the tenants that group bindings open, by name.
	memberships []*tenant.Principal
}

func (a *access) none() bool { return a.key == nil && len(a.memberships) == 0 }

func (a *access) keyID() string {
	if a.key == nil {
		return ""
	}
	return a.key.KeyID
}

func (c *Console) accessOf(s *sessionRecord, now time.Time) (a access) {
	if s.Group == "" && s.Person == "" { // the user entered the key, and must enter its successor too
		a.key, _ = c.Directory.Current(s.KeyID, now)
		return a
	}
	if c.signOn == nil {
		return a
	}
	for _, g := range c.signOn.Grants {
		if g.Group == s.Group && c.Directory.SameChain(g.KeyID, s.ActingKeyID()) {
			if a.key, _ = c.Directory.Successor(g.KeyID, now); a.key != nil {
				break
			}
		}
	}
	a.memberships = slices.DeleteFunc(c.Directory.Memberships(s.Groups, a.keyID(), now), func(p *tenant.Principal) bool { return roleOf(p.Scopes) == "" })
	return a
}

// caller returns who makes an API call from a tab that shows the named tenant. asMember selects the
// group bindings instead of the session's key.
func (a *access) caller(s *sessionRecord, shown string, asMember bool) (interceptor.Session, bool) {
	caller := interceptor.Session{KeyID: a.keyID(), Person: s.Label()}
	switch {
	case asMember:
		caller.Tenant, caller.Groups = shown, s.Groups
		return caller, slices.ContainsFunc(a.memberships, func(p *tenant.Principal) bool { return p.Tenant.Name == shown })
	case a.key == nil:
		return caller, false
	case a.key.Tenant == nil:
		return caller, shown == "" || shown == platformTenant
	}
	return caller, shown == "" || shown == a.key.Tenant.Name
}
