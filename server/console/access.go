package console

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/server/interceptor"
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
		if g.Group == s.Group && c.Directory.SameChain(g.KeyID, s.KeyID) {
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
	caller := interceptor.Session{KeyID: a.keyID(), Person: s.Person}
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
