package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// The overlap is how long the old key stays valid after a rotation.
	overlapDefault = 24 * time.Hour
	overlapMax     = 90 * 24 * time.Hour
)

var (
	limitScopes = "one or more of claim, read, resolve and admin:tenant for a tenant's key, " +
		"or of read, resolve, admin:tenant and admin:platform for a platform admin key"
	limitPrefix = fmt.Sprintf("at most %d characters of [A-Za-z0-9._/-], and empty for a key with an admin scope", claim.ConsumerCharsMax)
	limitExpiry = "a time in the future"
	limitEnv    = "1-16 characters of [a-z0-9]"
)

var errNoKey = fault.New(warifuv1.Reason_REASON_NOT_FOUND, "no such key")

var errKeyShown = fault.New(warifuv1.Reason_REASON_PRECONDITION,
	"this change_id already created a key, and its secret is returned only once; revoke that key and create another")

// CreateKey creates an API key and returns its secret once.
func (s *tenantService) CreateKey(ctx context.Context, m *warifuv1.CreateKeyRequest) (*warifuv1.CreateKeyResponse, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, err
	}
	w, err := s.resolveCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	if err := w.checkCanCreate(len(w.keysOf(w.tenantID(), "")), keysMax, "keys"); err != nil {
		return nil, err
	}
	row := registry.Key{Tenant: w.tenantID(), Scopes: m.GetScopes(), ConsumerPrefix: m.GetConsumerPrefix(), Note: m.GetNote()}
	if m.GetExpiresAt() != nil {
		if m.GetExpiresAt().CheckValid() != nil || !m.GetExpiresAt().AsTime().After(s.cfg.Clock()) {
			return nil, fault.Invalid("expires_at", limitExpiry)
		}
		row.Expires = claim.FromTime(m.GetExpiresAt().AsTime())
	}
	if err := validateScopes(&row); err != nil {
		return nil, err
	}
	text, err := generateKey(m.GetEnvironment(), &row)
	if err != nil {
		return nil, err
	}
	if m.GetChange().GetDryRun() {
		row.ID = ""
		return &warifuv1.CreateKeyResponse{Key: keyMessage(&row, 0)}, nil
	}
	err = s.apply(ctx, registry.Change{
		ID: w.changeID(m), Keys: []registry.Write[registry.Key]{registry.Put(row)},
		Audit: []registry.AuditEntry{w.auditEntry("key.create", row.ID, m.GetChange(), nil, keyMessage(&row, 0))},
	})
	if err != nil {
		return nil, writeFault(err)
	}
	created, err := s.readKey(ctx, w.tenantID(), row.ID)
	if errors.Is(err, errNoKey) {
		return nil, errKeyShown // this is a retry, and the original call stored a different key
	}
	return afterCommit(&warifuv1.CreateKeyResponse{Key: created, Secret: text}, err)
}

// validateScopes checks a key's scopes and consumer prefix, and sorts the scopes.
func validateScopes(k *registry.Key) error {
	allowed := tenant.ScopeClaim | tenant.ScopeRead | tenant.ScopeResolve | tenant.ScopeAdminTenant
	if k.Tenant == 0 {
		allowed = tenant.ScopeRead | tenant.ScopeResolve | tenant.ScopeAdminTenant | tenant.ScopeAdminPlatform
	}
	var all tenant.Scope
	for i, name := range k.Scopes {
		s, ok := tenant.ParseScope(name)
		if !ok || !allowed.Has(s) {
			return fault.Invalid(fmt.Sprintf("scopes[%d]", i), limitScopes)
		}
		all |= s
	}
	if all == 0 {
		return fault.Invalid("scopes", limitScopes)
	}
	slices.Sort(k.Scopes)
	k.Scopes = slices.Compact(k.Scopes)
	administers := all&(tenant.ScopeAdminTenant|tenant.ScopeAdminPlatform) != 0
	if p := k.ConsumerPrefix; p != "" && (administers || !tenant.ValidConsumer(p)) {
		return fault.Invalid("consumer_prefix", limitPrefix)
	}
	return nil
}

// generateKey sets a new ID and secret hash in row, and returns the plaintext key.
func generateKey(env string, row *registry.Key) (text string, err error) {
	env = cmp.Or(env, "live")
	if !tenant.ValidEnv(env) {
		return "", fault.Invalid("environment", limitEnv)
	}
	text, created := tenant.NewKey(env)
	row.ID, row.Secret = created.ID, registry.Hash(created.SecretSHA256)
	return text, nil
}

// RotateKey creates a key with the same permissions and schedules the old key's expiry.
func (s *tenantService) RotateKey(ctx context.Context, m *warifuv1.RotateKeyRequest) (*warifuv1.RotateKeyResponse, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, err
	}
	w, old, err := s.callerKey(ctx, m.GetTenant(), m.GetId())
	if err != nil {
		return nil, err
	}
	overlap := overlapDefault
	if m.GetOverlap() != nil {
		overlap = m.GetOverlap().AsDuration()
	}
	if m.GetOverlap().CheckValid() != nil && m.GetOverlap() != nil || overlap < 0 || overlap > overlapMax {
		return nil, fault.Invalid("overlap", fmt.Sprintf("0s-%v", overlapMax))
	}
	row := registry.Key{Tenant: old.Tenant, Scopes: old.Scopes, ConsumerPrefix: old.ConsumerPrefix, Expires: old.Expires, Note: old.Note}
	text, err := generateKey(m.GetEnvironment(), &row)
	if err != nil {
		return nil, err
	}
	if old.Revoked != 0 || old.Expires != 0 && old.Expires <= claim.FromTime(s.cfg.Clock()) {
		return nil, fault.New(warifuv1.Reason_REASON_PRECONDITION, "the key is revoked or has expired; create a new key instead")
	}
	if err := w.checkCanCreate(len(w.keysOf(w.tenantID(), "")), keysMax, "keys"); err != nil {
		return nil, err
	}
	expiring := *old
	if until := claim.FromTime(s.cfg.Clock().Add(overlap)); expiring.Expires == 0 || until < expiring.Expires {
		expiring.Expires = until
	}
	if m.GetChange().GetDryRun() {
		row.ID = ""
		return &warifuv1.RotateKeyResponse{Key: keyMessage(&row, 0), Old: keyMessage(&expiring, 0)}, nil
	}
	if v := m.GetChange().GetExpectedVersion(); v != 0 {
		expiring.Version = v
	}
	err = s.apply(ctx, registry.Change{
		ID: w.changeID(m), Keys: []registry.Write[registry.Key]{registry.Put(row), registry.Put(expiring)},
		Audit: []registry.AuditEntry{w.auditEntry("key.rotate", old.ID, m.GetChange(), keyMessage(old, 0), keyMessage(&row, 0))},
	})
	if err != nil {
		return nil, writeFault(err)
	}
	created, err := s.readKey(ctx, w.tenantID(), row.ID)
	if errors.Is(err, errNoKey) {
		return nil, errKeyShown
	}
	return afterCommit(&warifuv1.RotateKeyResponse{Key: created, Secret: text, Old: keyMessage(&expiring, 0)}, err)
}

// RevokeKey permanently disables a key.
func (s *tenantService) RevokeKey(ctx context.Context, m *warifuv1.RevokeKeyRequest) (*warifuv1.RevokeKeyResponse, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, err
	}
	w, old, err := s.callerKey(ctx, m.GetTenant(), m.GetId())
	if err != nil {
		return nil, err
	}
	row := *old
	row.Revoked = cmp.Or(row.Revoked, claim.FromTime(s.cfg.Clock()))
	if m.GetChange().GetDryRun() || old.Revoked != 0 {
		return &warifuv1.RevokeKeyResponse{Key: keyMessage(&row, 0)}, nil
	}
	if v := m.GetChange().GetExpectedVersion(); v != 0 {
		row.Version = v
	}
	err = s.apply(ctx, registry.Change{
		ID: w.changeID(m), Keys: []registry.Write[registry.Key]{registry.Put(row)},
		Audit: []registry.AuditEntry{w.auditEntry("key.revoke", row.ID, m.GetChange(), keyMessage(old, 0), keyMessage(&row, 0))},
	})
	if err != nil {
		return nil, writeFault(err)
	}
	k, err := s.readKey(ctx, w.tenantID(), row.ID)
	return afterCommit(&warifuv1.RevokeKeyResponse{Key: k}, err)
}

// callerKey looks up a key that belongs to the tenant, or the platform, that the caller acts for.
func (a *Admin) callerKey(ctx context.Context, tenantName, id string) (*caller, *registry.Key, error) {
	w, err := a.resolveCaller(ctx, tenantName)
	if err != nil {
		return nil, nil, err
	}
	k := w.keys[id]
	if k == nil || k.Tenant != w.tenantID() {
		return nil, nil, errNoKey
	}
	return w, k, nil
}

func (a *Admin) readKey(ctx context.Context, tenantID claim.TenantID, id string) (*warifuv1.Key, error) {
	k, err := a.loadSnapshot(ctx)
	if err != nil {
		return nil, readFault(err)
	}
	if row := k.keys[id]; row != nil && row.Tenant == tenantID {
		return keyMessage(row, 0), nil
	}
	return nil, errNoKey
}

// ListKeys pages through keys.
func (s *tenantService) ListKeys(ctx context.Context, m *warifuv1.ListKeysRequest) (*warifuv1.ListKeysResponse, error) {
	w, err := s.resolveCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	p, err := s.parsePage(w, "keys", m.GetPageSize(), m.GetPageToken())
	if err != nil {
		return nil, err
	}
	rows, cursor := firstPage(w.keysOf(w.tenantID(), string(p.cursor)), p.limit, func(k *registry.Key) string { return k.ID })
	var ids []string
	for _, k := range rows {
		ids = append(ids, k.ID)
	}
	used, err := s.cfg.Registry.Used(ctx, ids)
	if err != nil {
		return nil, readFault(err)
	}
	res := &warifuv1.ListKeysResponse{NextPageToken: s.nextPageToken(&p, cursor)}
	for _, k := range rows {
		res.Keys = append(res.Keys, keyMessage(k, used[k.ID]))
	}
	return res, nil
}
