package admin

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// inheritedExpiriesMax bounds how many rotations recoverLifetime follows back.
const inheritedExpiriesMax = 32

// setLifetime records the expiry with which the first key of a chain of rotations was created.
func setLifetime(k *registry.Key, created, expires claim.Time) {
	k.Lifetime, k.FirstExpires = registry.LifetimeUnlimited, expires
	if expires != 0 {
		k.Lifetime = max(expires.Std().Sub(created.Std()), time.Microsecond)
	}
}

// recoverLifetime sets the lifetime of a key whose row lacks it. The row's expiry may not be the one
// that the key was meant to have: a rotation shortens it, and a row stored before 0.2.0 may have
// inherited it from a rotated key. The audit log has the original.
func (a *Admin) recoverLifetime(ctx context.Context, k *registry.Key) error {
	if k.Lifetime != 0 {
		return nil
	}
	setLifetime(k, k.Created, k.Expires)
	if k.Expires == 0 {
		return nil
	}
	id, created := k.ID, k.Created
	for range inheritedExpiriesMax {
		made, from, err := a.keyCreation(ctx, k.Tenant, id, created)
		if err != nil || made == nil {
			return err
		}
		var expires claim.Time
		if made.GetExpiresAt() != nil {
			expires = claim.FromTime(made.GetExpiresAt().AsTime())
		}
		setLifetime(k, created, expires)
		if from.GetCreatedAt() == nil || !from.GetExpiresAt().AsTime().Equal(made.GetExpiresAt().AsTime()) {
			break
		}
		id, created = from.GetId(), claim.FromTime(from.GetCreatedAt().AsTime())
	}
	return nil
}

// keyCreation returns a key as the audit log recorded its creation, and the key that it replaced.
// Either may be missing.
func (a *Admin) keyCreation(ctx context.Context, tenant claim.TenantID, id string, at claim.Time) (made, from *warifuv1.Key, err error) {
	q := registry.AuditQuery{Scope: registry.Of(tenant), From: at, Until: at + 1, Limit: registry.PageMax}
	if tenant == 0 {
		q.Scope = registry.Platform()
	}
	page, err := a.cfg.Registry.Audit(ctx, q)
	for i := range page.Entries {
		switch e := &page.Entries[i]; {
		case e.Action == "key.create" && e.Target == id:
			return auditedKey(e.After), nil, nil
		case e.Action == "key.rotate" && auditedKey(e.After).GetId() == id:
			return auditedKey(e.After), auditedKey(e.Before), nil
		}
	}
	return nil, nil, err
}

// auditedKey decodes a key in an audit entry. What it cannot decode counts as unset.
func auditedKey(doc []byte) *warifuv1.Key {
	k := &warifuv1.Key{}
	_ = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(doc, k)
	return k
}

// successorOf returns the key that replaces old, without an ID and a secret.
func successorOf(old *registry.Key, now claim.Time) registry.Key {
	next := registry.Key{
		Tenant: old.Tenant, Scopes: old.Scopes, ConsumerPrefix: old.ConsumerPrefix, Note: old.Note,
		Origin: cmp.Or(old.Origin, old.ID), Rotations: old.Rotations + 1, Lifetime: old.Lifetime, FirstExpires: old.FirstExpires,
	}
	if old.Lifetime > 0 {
		next.Expires = claim.FromTime(now.Std().Add(old.Lifetime))
	}
	return next
}
