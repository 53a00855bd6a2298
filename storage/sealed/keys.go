package sealed

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// ErrShredded means that a [DataKey] was destroyed, so its results are permanently unreadable.
var ErrShredded = errors.New("the data key was shredded")

// KeyRing provides data keys. Implementations are safe for concurrent use. Any error other than
// ErrShredded is treated as temporary.
type KeyRing interface {
	// DataKey returns the key for a consumer's new results. It is called for every result written.
	DataKey(ctx context.Context, tenant claim.TenantID, consumer string) (DataKey, error)
	// Open returns the consumer's key with the given ID, or ErrShredded.
	Open(ctx context.Context, tenant claim.TenantID, consumer string, id uint32) (DataKey, error)
	// LastShred returns when the results of the consumer or its tenant were last shredded, or 0.
	LastShred(tenant claim.TenantID, consumer string) claim.Time
}

// DataKey is a key that encrypts results.
type DataKey struct {
	ID     uint32 // never 0
	secret [32]byte
}

// NewDataKey returns a data key. secret must be random.
func NewDataKey(id uint32, secret [32]byte) DataKey { return DataKey{ID: id, secret: secret} }

// String omits the key material.
func (k DataKey) String() string { return fmt.Sprintf("data key %d", k.ID) }

// GoString omits the key material from %#v.
func (k DataKey) GoString() string { return k.String() }

// noKeys is the KeyRing of an installation in which encryption is not configured.
type noKeys struct{}

func (noKeys) DataKey(context.Context, claim.TenantID, string) (DataKey, error) {
	return DataKey{}, fmt.Errorf("%w: no key-encryption key is configured", storage.ErrUnavailable)
}

func (noKeys) LastShred(claim.TenantID, string) claim.Time { return 0 }

func (noKeys) Open(context.Context, claim.TenantID, string, uint32) (DataKey, error) {
	return DataKey{}, fmt.Errorf("%w: the result is encrypted, but no key-encryption key is configured", storage.ErrUnavailable)
}
