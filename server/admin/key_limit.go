package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// endedKeysMax is how many revoked and expired keys a tenant keeps. They give the audit log its key
// names, and tell a server that starts later which revocations a restore must not undo.
const endedKeysMax = 1_000

// endOf returns when a key was revoked or expired, or 0 if it is valid.
func endOf(k *registry.Key, now claim.Time) claim.Time {
	if k.Revoked == 0 && k.Expires <= now {
		return k.Expires
	}
	return k.Revoked
}

// checkCanCreateKey counts only valid keys against the limit.
func (actor *caller) checkCanCreateKey(now claim.Time) error {
	valid := slices.DeleteFunc(actor.keysOf(actor.tenantID(), ""), func(k *registry.Key) bool { return endOf(k, now) != 0 })
	return actor.checkCanCreate(len(valid), keysMax, "valid keys")
}

// pruneKeys deletes the keys that ended first, if the tenant has more than endedKeysMax. Every
// server caches every key, and only a new key adds one, so running it after each bounds the cache.
func (a *Admin) pruneKeys(ctx context.Context, actor *caller) error {
	now := claim.FromTime(a.cfg.Clock())
	ended := slices.DeleteFunc(actor.keysOf(actor.tenantID(), ""), func(k *registry.Key) bool {
		return endOf(k, now) == 0 || a.cfg.SignOnKey(k.ID)
	})
	if len(ended) <= endedKeysMax {
		return nil
	}
	slices.SortStableFunc(ended, func(x, y *registry.Key) int { return cmp.Compare(endOf(x, now), endOf(y, now)) })
	c := registry.Change{ID: registry.NewID()}
	for _, k := range ended[:min(len(ended)-endedKeysMax, purgeRowsMax)] {
		c.Keys = append(c.Keys, registry.Delete(*k))
		c.Audit = append(c.Audit, registry.AuditEntry{
			Tenant: k.Tenant, Actor: purgeActor, Action: "key.delete", Target: k.ID, Before: auditJSON(keyMessage(k, 0)),
			Reason: fmt.Sprintf("only the latest %d revoked and expired keys are kept", endedKeysMax),
		})
	}
	return a.apply(ctx, c)
}
