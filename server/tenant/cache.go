package tenant

import (
	"cmp"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/subtle"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Principal is an authenticated caller. It is immutable.
type Principal struct {
	// Tenant is nil for platform admin keys.
	Tenant *Tenant
	KeyID  string
	Scopes Scope
	// ConsumerPrefix limits the key to consumers whose names begin with it.
	ConsumerPrefix string
	// Stored is true if the key comes from the registry, not the configuration file.
	Stored bool
}

// TenantName returns the tenant's name, or "" for a platform admin key.
func (p *Principal) TenantName() string {
	if p.Tenant == nil {
		return ""
	}
	return p.Tenant.Name
}

// Directory caches tenants and API keys as an immutable snapshot, a Table. It is safe for
// concurrent use.
type Directory struct {
	table atomic.Pointer[Table]
}

// NewDirectory returns a directory that holds t.
func NewDirectory(t *Table) *Directory {
	d := &Directory{}
	d.table.Store(t)
	return d
}

// Swap replaces the table. Requests that are already authenticated finish with the old one.
func (d *Directory) Swap(t *Table) { d.table.Store(t) }

// Table returns the current table.
func (d *Directory) Table() *Table { return d.table.Load() }

// Tenant looks up a tenant by name in the current table.
func (d *Directory) Tenant(name string) (*Tenant, bool) { return d.table.Load().Tenant(name) }

// Authenticate verifies an API key and records its use. It returns false alike for wrong, revoked,
// expired, unknown and malformed keys. An unknown key is compared with a decoy, so that timing does
// not reveal which IDs exist. It does no I/O, and allocates only at a key's first use after
// a change to its tenant.
func (d *Directory) Authenticate(credential string, now time.Time) (*Principal, bool) {
	t := d.table.Load()
	c, _ := t.verify(credential)
	if c == nil || !c.valid(now) {
		return nil, false
	}
	c.use.record(claim.FromTime(now))
	return t.principalOf(c)
}

// verify returns the cached key whose ID and secret match, or nil. The key may be revoked or expired.
func (t *Table) verify(key string) (c *credential, wellFormed bool) {
	id, secret, wellFormed := ParseKey(key)
	c, known := t.keys.Lookup(id)
	if !known {
		c = &decoy
	}
	var text [secretChars]byte
	copy(text[:], secret)
	sum := sha256.Sum256(text[:])
	same := subtle.ConstantTimeCompare(sum[:], c.sum[:]) == 1
	if !wellFormed || !known || !same {
		return nil, wellFormed
	}
	return c, true
}

// Current returns the latest principal of a previously authenticated key and records its use. It
// returns false if the key is no longer valid.
func (d *Directory) Current(keyID string, now time.Time) (*Principal, bool) {
	t := d.table.Load()
	c, known := t.keys.Lookup(keyID)
	if !known || !c.valid(now) {
		return nil, false
	}
	c.use.record(claim.FromTime(now))
	return t.principalOf(c)
}

// Secret derives a secret from an API key's stored hash, a different one for each purpose. It
// returns false for an unknown key, and does not check revocation or expiry.
func (d *Directory) Secret(keyID, purpose string) ([]byte, bool) {
	c, known := d.table.Load().keys.Lookup(keyID)
	if !known {
		return nil, false
	}
	secret, err := hkdf.Key(sha256.New, c.sum[:], nil, purpose, sha256.Size)
	return secret, err == nil // HKDF fails only for much longer outputs
}

// Used returns when API keys were last used, by key ID, for storing with Registry.Seen. To limit
// writes, it reports a key again only once the key is used at least registry.SeenGrain after the
// time last reported. It omits keys from the configuration file. Calls must not overlap.
func (d *Directory) Used() map[string]claim.Time {
	used := map[string]claim.Time{}
	for id, c := range d.table.Load().keys.All() {
		if !c.principal.Stored {
			continue
		}
		last := claim.Time(c.use.last.Load())
		if reported := claim.Time(c.use.reported.Load()); last.Sub(reported) >= registry.SeenGrain {
			c.use.reported.Store(int64(last))
			used[id] = last
		}
	}
	return used
}

// credential is a cached API key.
type credential struct {
	sum       [sha256.Size]byte
	revoked   bool
	expiresAt time.Time
	tenant    claim.TenantID            // 0 for a platform admin key
	principal Principal                 // without its Tenant; see principalOf
	bound     atomic.Pointer[Principal] // the latest result of principalOf
	use       *lastUsed
	note      string
	origin    string // see registry.Key
	rotations int
}

// principalOf returns a key's principal, with this table's version of its tenant. Binding the two
// on demand lets a tenant change without rebuilding all of its keys.
func (t *Table) principalOf(c *credential) (*Principal, bool) {
	owner := t.byID.Get(c.tenant)
	if owner == nil && c.tenant != 0 { // a table has no such key, but it would act for the platform
		return nil, false
	}
	if p := c.bound.Load(); p != nil && p.Tenant == owner {
		return p, true
	}
	p := c.principal
	p.Tenant = owner
	c.bound.Store(&p)
	return &p, true
}

func (c *credential) valid(now time.Time) bool {
	return !c.revoked && (c.expiresAt.IsZero() || now.Before(c.expiresAt))
}

var decoy credential

func newCredential(k *Key, tenant claim.TenantID) *credential {
	scopes := cmp.Or(k.Scopes, ScopeDefault)
	return &credential{
		sum: k.SecretSHA256, revoked: k.Revoked, expiresAt: k.ExpiresAt, use: &lastUsed{},
		tenant: tenant, principal: Principal{KeyID: k.ID, Scopes: scopes},
	}
}

// lastUsed tracks a key's most recent use. Successive tables share it.
type lastUsed struct {
	last     atomic.Int64 // claim.Time
	reported atomic.Int64 // the value that Used last returned, or 0
}

// lastUsedPrecision limits updates to one per second, because a write on every request would cause
// cache-line contention.
const lastUsedPrecision = int64(time.Second / time.Microsecond)

// record updates the time. Concurrent calls may overwrite each other with nearly equal values.
func (u *lastUsed) record(now claim.Time) {
	if int64(now)-u.last.Load() >= lastUsedPrecision {
		u.last.Store(int64(now))
	}
}
