package sealed

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Results are encrypted with data keys. These are stored in the registry row of a tenant or
// consumer, each encrypted with a key-encryption key (KEK). Shredding a data key erases its secret,
// which makes its results unreadable, and leaves a tombstone in the row.

// KeysMax bounds the live (not shredded) keys in one row. It is half of the row's capacity, which
// leaves room for tombstones.
const KeysMax = registry.DataKeysMax / 2

var (
	// ErrNoRow means that the registry has no such tenant or consumer. An undeclared consumer has
	// no row, and uses its tenant's keys.
	ErrNoRow = errors.New("no such tenant or declared consumer")
	// ErrKeysFull means that the row already has KeysMax live keys.
	ErrKeysFull = fmt.Errorf("the limit of %d data keys is reached; shred old keys first", KeysMax)
)

var errTooManyConflicts = errors.New("concurrent updates keep changing the row")

// createFirstKey creates a data key for a consumer that has none, unless another server does so
// first. After a failure it backs off for RetryAfter.
func (r *Ring) createFirstKey(ctx context.Context, tenant claim.TenantID, consumer string) error {
	none := secretID{owner{tenant, consumer}, 0}
	if r.inBackoff(none, r.cfg.KEKs[0].ID()) {
		return errBackoff
	}
	ctx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	err := r.tryCreateFirstKey(ctx, tenant, consumer)
	if err != nil {
		r.startBackoff(none, "", false)
		r.cfg.Logger.WarnContext(ctx, "cannot create a data key, so results cannot be stored",
			slog.String("owner", none.String()), slog.Any("error", err))
	}
	return err
}

func (r *Ring) tryCreateFirstKey(ctx context.Context, tenant claim.TenantID, consumer string) error {
	audit := registry.AuditEntry{Actor: "warifu", Action: "data_key.create", Reason: "a result is sealed"}
	for range conflictsMax {
		o, keys, ok := r.cache.Load().keysForWrite(tenant, consumer)
		if !ok || len(keys) == 0 { // the cache may be stale
			if err := r.refresh(ctx); err != nil {
				return err
			}
			o, keys, ok = r.cache.Load().keysForWrite(tenant, consumer)
		}
		if !ok {
			return fmt.Errorf("%w: tenant %d", ErrNoRow, tenant)
		}
		if _, live := newest(keys); live {
			return nil
		}
		if _, err := r.addKey(ctx, o, audit); !errors.Is(err, registry.ErrConflict) {
			return err
		}
		if err := r.refresh(ctx); err != nil {
			return err
		}
	}
	return errTooManyConflicts
}

// Rotate creates a key for a consumer's future results and returns its ID. An empty consumer means
// the tenant's key, which undeclared consumers share. Existing results keep their keys. A retry
// with the same audit.Change creates no second key.
func (r *Ring) Rotate(ctx context.Context, tenant claim.TenantID, consumer string, audit registry.AuditEntry) (uint32, error) {
	audit = withAuditDefaults(audit, "data_key.rotate")
	o := owner{tenant, consumer}
	for range conflictsMax {
		if err := r.refresh(ctx); err != nil {
			return 0, fmt.Errorf("rotate a data key: %w", err)
		}
		id, err := r.addKey(ctx, o, audit)
		if err == nil {
			return id, nil
		}
		if !errors.Is(err, registry.ErrConflict) {
			return 0, fmt.Errorf("rotate a data key: %w", err)
		}
	}
	return 0, fmt.Errorf("rotate a data key: %w: %w", registry.ErrConflict, errTooManyConflicts)
}

// addKey appends a new key to the cached row, writes the row and refreshes the cache.
func (r *Ring) addKey(ctx context.Context, o owner, audit registry.AuditEntry) (uint32, error) {
	audit = withAuditDefaults(audit, audit.Action)
	snap := r.cache.Load()
	keys, ok := snap.keys(o)
	if !ok {
		return 0, fmt.Errorf("%w: %s", ErrNoRow, o)
	}
	id := keyIDForChange(audit.Change)
	if indexOf(keys, id) >= 0 {
		return id, nil // this is a retry, and the first try created the key
	}
	keys, err := makeRoom(keys)
	if err != nil {
		return 0, err
	}
	dk := DataKey{ID: id, secret: newSecret()}
	k, err := r.wrap(ctx, r.cfg.KEKs[0], o, dk, claim.FromTime(r.cfg.Clock()))
	if err != nil {
		return 0, err
	}
	if err := r.writeKeys(ctx, snap, o, append(keys, k), audit, 0); err != nil {
		return 0, err
	}
	return id, nil
}

// makeRoom returns a copy of keys with space for one more.
func makeRoom(keys []registry.DataKey) ([]registry.DataKey, error) {
	live := 0
	for _, k := range keys {
		if k.Shredded == 0 {
			live++
		}
	}
	if live >= KeysMax {
		return nil, ErrKeysFull
	}
	return pruneTombstones(keys, registry.DataKeysMax-1)
}

// pruneTombstones returns a copy of keys, reduced to n entries by dropping the oldest tombstones.
// That is safe, because a missing key also counts as shredded. It keeps tombstones with an empty
// KEK. Such a tombstone, in a consumer's row, denies that consumer a key that is still live in the
// tenant's row. Dropping it would make the consumer's shredded results readable again.
func pruneTombstones(keys []registry.DataKey, n int) ([]registry.DataKey, error) {
	keys = slices.Clone(keys)
	for len(keys) > n {
		at := slices.IndexFunc(keys, func(k registry.DataKey) bool { return k.Shredded != 0 && k.KEK != "" })
		if at < 0 {
			return nil, ErrKeysFull
		}
		keys = slices.Delete(keys, at, at+1)
	}
	return keys, nil
}

// keyIDForChange derives the key ID from the change ID, so that a resend creates the same key.
func keyIDForChange(change registry.ID) uint32 {
	sum := sha256.Sum256(append([]byte("warifu data key"), change[:]...))
	return max(1, binary.BigEndian.Uint32(sum[:]))
}

func withAuditDefaults(audit registry.AuditEntry, action string) registry.AuditEntry {
	audit.Action = cmp.Or(audit.Action, action)
	audit.Actor = cmp.Or(audit.Actor, "warifu")
	if audit.Change == (registry.ID{}) {
		audit.Change = registry.NewID()
	}
	return audit
}

// writeKeys stores a row's keys and refreshes the cache. The write fails unless the stored row has
// the given version. Pass 0 to use the version in the cache snapshot.
func (r *Ring) writeKeys(ctx context.Context, snap *snapshot, o owner, keys []registry.DataKey, audit registry.AuditEntry, version int64) error {
	c := registry.Change{ID: audit.Change}
	if err := snap.appendWrite(&c, o, keys, audit, version); err != nil {
		return err
	}
	if err := r.apply(ctx, c); err != nil {
		return err
	}
	return r.refresh(ctx)
}

// appendWrite adds the updated row to c, with an audit entry that omits the key material.
func (snap *snapshot) appendWrite(c *registry.Change, o owner, keys []registry.DataKey, audit registry.AuditEntry, version int64) error {
	before, _ := snap.keys(o)
	audit.Tenant = o.tenant
	if audit.Target == "" {
		audit.Target = o.String()
	}
	var err error
	if audit.Before, err = json.Marshal(registry.AuditedKeys(before)); err != nil {
		return fmt.Errorf("audit data keys: %w", err)
	}
	if audit.After, err = json.Marshal(registry.AuditedKeys(keys)); err != nil {
		return fmt.Errorf("audit data keys: %w", err)
	}
	if o.consumer != "" {
		row := *snap.consumers.Get(o)
		row.DataKeys = keys
		row.Version = cmp.Or(version, row.Version)
		c.Consumers = append(c.Consumers, registry.Put(row))
	} else {
		row := *snap.tenants.Get(o.tenant)
		row.DataKeys = keys
		row.Version = cmp.Or(version, row.Version)
		c.Tenants = append(c.Tenants, registry.Put(row))
	}
	c.Audit = append(c.Audit, audit)
	return nil
}

// apply sends a change, and resends it while the outcome is unknown.
func (r *Ring) apply(ctx context.Context, c registry.Change) (err error) {
	for range unknownsMax {
		callCtx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
		_, err = r.cfg.Registry.Apply(callCtx, c)
		cancel()
		if !errors.Is(err, storage.ErrUnknown) {
			break
		}
	}
	return err
}

func newSecret() (secret [32]byte) {
	_, _ = rand.Read(secret[:]) // crypto/rand never returns an error
	return secret
}
