package tenant

import (
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/subtle"
	"strings"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Principal is who calls: a tenant, or the platform, through one of its keys.
// It is immutable.
type Principal struct {
	// Tenant is nil for keys of the platform: they act for no tenant.
	Tenant *Tenant
	KeyID  string
	Scopes Scope
	// ConsumerPrefix limits the key to consumers whose names begin with it.
	ConsumerPrefix string
	// Stored: the key is one of the registry's, and not of the configuration.
	Stored bool
}

// Consumer reports whether the key may act for consumers of that name. Where it
// may not, the answer is that of a missing scope.
func (p *Principal) Consumer(name string) bool { return strings.HasPrefix(name, p.ConsumerPrefix) }

// TenantName is the tenant's name, and "" for keys of the platform.
func (p *Principal) TenantName() string {
	if p.Tenant == nil {
		return ""
	}
	return p.Tenant.Name
}

// Directory is the table in force. It is safe for concurrent use.
type Directory struct {
	table atomic.Pointer[Table]
}

// NewDirectory returns a directory that answers from t.
func NewDirectory(t *Table) *Directory {
	d := &Directory{}
	d.table.Store(t)
	return d
}

// Swap puts a new table in force. Requests that already have their principal
// finish under the old one; the next request sees the new one.
func (d *Directory) Swap(t *Table) { d.table.Store(t) }

// Table is the one in force.
func (d *Directory) Table() *Table { return d.table.Load() }

// Tenant returns the tenant of that name from the table in force.
func (d *Directory) Tenant(name string) (*Tenant, bool) { return d.table.Load().Tenant(name) }

// Authenticate returns the principal of a credential at now. Wrong, revoked,
// expired, unknown and malformed ones are all the same false, and an unknown
// key ID is compared with a decoy so that it takes the same path. It notes when
// the key was used, reads memory only, and does not allocate.
func (d *Directory) Authenticate(credential string, now time.Time) (*Principal, bool) {
	id, secret, wellFormed := ParseKey(credential)
	c, known := d.table.Load().keys[id]
	if !known {
		c = &decoy
	}
	var text [secretChars]byte
	copy(text[:], secret)
	sum := sha256.Sum256(text[:])
	same := subtle.ConstantTimeCompare(sum[:], c.sum[:]) == 1
	if !wellFormed || !known || !same || c.revoked || (!c.expiresAt.IsZero() && !now.Before(c.expiresAt)) {
		return nil, false
	}
	c.use.record(claim.FromTime(now))
	return &c.principal, true
}

// Current returns the principal of a key that was authenticated before, as it is
// now; false where the key is let in no more. That too is a use of the key.
func (d *Directory) Current(keyID string, now time.Time) (*Principal, bool) {
	c, known := d.table.Load().keys[keyID]
	if !known || c.revoked || !c.expiresAt.IsZero() && !now.Before(c.expiresAt) {
		return nil, false
	}
	c.use.record(claim.FromTime(now))
	return &c.principal, true
}

// Secret returns a secret for one use of a key, which only servers that know the key
// can draw; false where none is known. It says nothing of whether the key is let in.
func (d *Directory) Secret(keyID, use string) ([]byte, bool) {
	c, known := d.table.Load().keys[keyID]
	if !known {
		return nil, false
	}
	secret, err := hkdf.Key(sha256.New, c.sum[:], nil, use, sha256.Size)
	return secret, err == nil // only a longer one would be refused
}

// Used returns the keys whose last use is at least registry.SeenGrain newer
// than what was returned of them before, for Registry.Seen. Configured keys are
// left out: the registry does not know them. It is for one caller at a time.
func (d *Directory) Used() map[string]claim.Time {
	used := map[string]claim.Time{}
	for id, c := range d.table.Load().keys {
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

// credential is a key of the table with everything its requests need.
type credential struct {
	sum       [sha256.Size]byte
	revoked   bool
	expiresAt time.Time
	principal Principal
	use       *lastUsed
	note      string
}

var decoy credential

func newCredential(k *Key, owner *Tenant) *credential {
	scopes := k.Scopes
	if scopes == 0 {
		scopes = ScopeDefault
	}
	return &credential{
		sum: k.SecretSHA256, revoked: k.Revoked, expiresAt: k.ExpiresAt, use: &lastUsed{},
		principal: Principal{Tenant: owner, KeyID: k.ID, Scopes: scopes},
	}
}

// lastUsed is when a key was used last. It outlives the tables that lead to it.
type lastUsed struct {
	last     atomic.Int64 // claim.Time
	reported atomic.Int64 // what Used has returned; 0: nothing yet
}

// lastUsedPrecision is how exact the note in memory is: a line of the cache that every
// request writes would be fought over by all processors.
const lastUsedPrecision = int64(time.Second / time.Microsecond)

// record remembers the later of two uses that race only roughly: whichever is
// kept, it is of this second.
func (u *lastUsed) record(now claim.Time) {
	if int64(now)-u.last.Load() >= lastUsedPrecision {
		u.last.Store(int64(now))
	}
}
