package sealed

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Stored results are encrypted with data keys, which are kept in the registry row of their tenant
// or consumer. Each is wrapped (encrypted) by a key-encryption key, or KEK. Shredding a data key
// erases its secret and leaves a tombstone, so that its results can no longer be read.

// Shred irreversibly destroys a consumer's data keys, or all of the tenant's if the consumer name
// is empty. version is the row's expected version, or 0 for any. The affected results are reported
// as SHREDDED at once on this server, and on other servers after their next [Ring.Update].
// audit.Reason is required. A retry with the same audit.Change resumes the work.
//
// Results stored before the consumer had a registry row use the tenant's key. Shredding the
// consumer hides them, but the key remains for other consumers. Anyone with that key and a copy of
// the store can decrypt them until the tenant is shredded.
//
// Results that were stored unencrypted are reported as SHREDDED too. They stay in the store until
// their records expire.
//
// Wrapped keys remain in the store's files until compaction, and in backups until those are
// deleted. To invalidate them at once, call Rewrap and destroy the old KEK.
func (r *Ring) Shred(ctx context.Context, tenant claim.TenantID, consumer string, version int64, audit registry.AuditEntry) error {
	if audit.Reason == "" {
		return fmt.Errorf("shred: %w", &registry.InvalidError{Field: "reason", Rule: "is missing"})
	}
	audit = withAuditDefaults(audit, "data_key.shred")
	o := owner{tenant, consumer}
	if err := r.shredRow(ctx, o, version, audit); err != nil {
		return fmt.Errorf("shred: %w", err)
	}
	if consumer != "" {
		return nil
	}
	if err := r.shredConsumers(ctx, tenant, audit); err != nil {
		return fmt.Errorf("shred: %w", err)
	}
	return nil
}

// LastShred implements KeyRing.
func (r *Ring) LastShred(tenant claim.TenantID, consumer string) (at claim.Time) {
	snap := r.cache.Load()
	for _, o := range [...]owner{{tenant, consumer}, {tenant: tenant}} {
		keys, _ := snap.keys(o)
		for i := range keys {
			at = max(at, keys[i].Shredded)
		}
	}
	return at
}

func (r *Ring) shredRow(ctx context.Context, o owner, version int64, audit registry.AuditEntry) error {
	for range conflictsMax {
		if err := r.refresh(ctx); err != nil {
			return err
		}
		snap := r.cache.Load()
		if _, ok := snap.keys(o); !ok {
			return fmt.Errorf("%w: %s", ErrNoRow, o)
		}
		now := claim.FromTime(r.cfg.Clock())
		keys, err := snap.tombstones(o, registry.DataKey{ID: keyIDForChange(audit.Change), KEK: r.cfg.KEKs[0].ID(), Created: now, Shredded: now})
		if err != nil {
			return err
		}
		err = r.writeKeys(ctx, snap, o, keys, audit, version)
		if version != 0 || !errors.Is(err, registry.ErrConflict) {
			return err
		}
	}
	return fmt.Errorf("%w: %w", registry.ErrConflict, errTooManyConflicts)
}

// shredRows bounds the number of consumers whose keys are shredded in one registry change, so that
// the change stays within registry.ChangeBytesMax.
const shredRows = 50

// shredConsumers shreds the current keys of the tenant's consumers. Keys created meanwhile encrypt
// only later results, and are kept.
func (r *Ring) shredConsumers(ctx context.Context, tenant claim.TenantID, audit registry.AuditEntry) error {
	remaining := r.cache.Load().liveConsumerKeys(tenant)
	for conflicts := 0; len(remaining) > 0; {
		snap := r.cache.Load()
		remaining = slices.DeleteFunc(remaining, func(id secretID) bool { return !snap.live(id) })
		var owners []owner
		for _, id := range remaining {
			if len(owners) < shredRows && !slices.Contains(owners, id.owner) {
				owners = append(owners, id.owner)
			}
		}
		if len(owners) == 0 {
			return nil
		}
		err := r.shredSome(ctx, snap, owners, remaining, audit)
		if err != nil && !errors.Is(err, registry.ErrConflict) {
			return err
		}
		if err != nil {
			if conflicts++; conflicts == conflictsMax {
				return fmt.Errorf("%w: %w", registry.ErrConflict, errTooManyConflicts)
			}
		}
		if err := r.refresh(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *Ring) shredSome(ctx context.Context, snap *snapshot, owners []owner, ids []secretID, audit registry.AuditEntry) error {
	audit.Change, audit.Target = registry.ID{}, "" // these were for the earlier write to the tenant's row
	audit = withAuditDefaults(audit, audit.Action)
	c := registry.Change{ID: audit.Change}
	now := claim.FromTime(r.cfg.Clock())
	for _, o := range owners {
		keys, _ := snap.keys(o)
		keys = slices.Clone(keys)
		for i := range keys {
			if slices.Contains(ids, secretID{o, keys[i].ID}) {
				keys[i].Wrapped, keys[i].Shredded = nil, now
			}
		}
		if err := snap.appendWrite(&c, o, keys, audit, 0); err != nil {
			return err
		}
	}
	return r.apply(ctx, c)
}

// tombstones returns a row's keys after shredding. Some of a consumer's results may be encrypted
// with the tenant's keys, which cannot be erased because other consumers use them. The consumer's
// row therefore gets a tombstone for each live tenant key, which stops only this consumer from
// using that key. A row without a live key gets the given placeholder, so that every shred leaves
// its time for LastShred.
func (snap *snapshot) tombstones(o owner, placeholder registry.DataKey) ([]registry.DataKey, error) {
	own, _ := snap.keys(o)
	keys, now := slices.Clone(own), placeholder.Shredded
	if _, live := newest(keys); !live && indexOf(keys, placeholder.ID) < 0 {
		keys = append(keys, placeholder)
	}
	for i := range keys {
		if keys[i].Shredded == 0 {
			keys[i].Wrapped, keys[i].Shredded = nil, now
		}
	}
	if o.consumer == "" {
		return pruneTombstones(keys, registry.DataKeysMax)
	}
	shared, _ := snap.keys(owner{tenant: o.tenant})
	// A tombstone that blocks a tenant's key has an empty KEK. Drop it once that key itself is
	// shredded.
	keys = slices.DeleteFunc(keys, func(k registry.DataKey) bool {
		return k.KEK == "" && !slices.ContainsFunc(shared, func(s registry.DataKey) bool { return s.ID == k.ID && s.Shredded == 0 })
	})
	for _, k := range shared {
		if k.Shredded == 0 && indexOf(keys, k.ID) < 0 {
			keys = append(keys, registry.DataKey{ID: k.ID, Created: k.Created, Shredded: now})
		}
	}
	return pruneTombstones(keys, registry.DataKeysMax)
}

func (snap *snapshot) liveConsumerKeys(tenant claim.TenantID) []secretID {
	var ids []secretID
	for o, c := range snap.consumers.All() {
		for _, k := range c.DataKeys {
			if o.tenant == tenant && k.Shredded == 0 {
				ids = append(ids, secretID{o, k.ID})
			}
		}
	}
	return ids
}

// Rewrapped counts the data keys that Rewrap changed, their rows, and the webhooks.
type Rewrapped struct{ Rows, Keys, Webhooks int }

// Rewrap re-encrypts all data keys and encrypted webhooks with the given key-encryption key, so that
// the others can be retired. It does not touch results. Rows that fail are
// reported and left for the next call.
func (r *Ring) Rewrap(ctx context.Context, kek string, audit registry.AuditEntry) (done Rewrapped, err error) {
	to := r.keks[kek]
	if to == nil {
		return done, fmt.Errorf("rewrap: %w", &registry.InvalidError{Field: "kek", Rule: fmt.Sprintf("%q is not configured", kek)})
	}
	if err := r.refresh(ctx); err != nil {
		return done, fmt.Errorf("rewrap: %w", err)
	}
	var failed []error
	for _, o := range r.cache.Load().needingRewrap(kek) {
		if err := ctx.Err(); err != nil {
			return done, errors.Join(append(failed, fmt.Errorf("rewrap: %w", err))...)
		}
		n, err := r.rewrapRow(ctx, to, o, audit)
		if err != nil {
			failed = append(failed, fmt.Errorf("rewrap: %s: %w", o, err))
			continue
		}
		done.Keys += n
		done.Rows++
	}
	done.Webhooks, err = r.rewrapWebhooks(ctx, to, audit)
	return done, errors.Join(append(failed, err)...)
}

func (r *Ring) rewrapRow(ctx context.Context, to KEK, o owner, audit registry.AuditEntry) (n int, err error) {
	audit.Change = registry.ID{} // each row gets a separate change ID
	for range conflictsMax {
		snap := r.cache.Load()
		old, _ := snap.keys(o)
		keys := slices.Clone(old)
		n = 0
		for i, k := range keys {
			if k.Shredded != 0 || k.KEK == to.ID() {
				continue
			}
			dk, err := r.secret(ctx, o, k)
			if err != nil {
				return 0, err
			}
			if keys[i], err = r.wrap(ctx, to, o, dk, k.Created); err != nil {
				return 0, err
			}
			n++
		}
		if n == 0 {
			return 0, nil
		}
		err = r.writeKeys(ctx, snap, o, keys, withAuditDefaults(audit, "data_key.rewrap"), 0)
		if !errors.Is(err, registry.ErrConflict) {
			return n, err
		}
		if err := r.refresh(ctx); err != nil {
			return 0, err
		}
	}
	return 0, fmt.Errorf("%w: %w", registry.ErrConflict, errTooManyConflicts)
}

// needingRewrap returns the owners of live keys that another KEK has wrapped.
func (snap *snapshot) needingRewrap(kek string) []owner {
	var owners []owner
	other := func(k registry.DataKey) bool { return k.Shredded == 0 && k.KEK != kek }
	for id, row := range snap.tenants.All() {
		if slices.ContainsFunc(row.DataKeys, other) {
			owners = append(owners, owner{tenant: id})
		}
	}
	for o, row := range snap.consumers.All() {
		if slices.ContainsFunc(row.DataKeys, other) {
			owners = append(owners, o)
		}
	}
	return owners
}
