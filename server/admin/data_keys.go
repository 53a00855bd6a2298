package admin

import (
	"context"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/registry"
)

var errNotSealed = fault.New(warifuv1.Reason_REASON_PRECONDITION,
	"results are not encrypted at rest on this installation, so there is no data key to rotate or destroy; enable encryption, or forget the claims to delete their results")

// RotateDataKey switches to a new encryption key for future results.
func (s *tenantService) RotateDataKey(ctx context.Context, m *warifuv1.RotateDataKeyRequest) (*warifuv1.RotateDataKeyResponse, error) {
	entry, actor, err := s.prepareDataKeyChange(ctx, "data_key.rotate", m, false)
	if err != nil || m.GetChange().GetDryRun() {
		return &warifuv1.RotateDataKeyResponse{}, err
	}
	id, err := s.cfg.DataKeys.Rotate(ctx, actor.tenantID(), m.GetConsumer(), entry)
	if err != nil {
		return nil, writeFault(err)
	}
	return &warifuv1.RotateDataKeyResponse{DataKeyId: id}, nil
}

// ShredResults destroys the keys that encrypt stored results.
func (s *tenantService) ShredResults(ctx context.Context, m *warifuv1.ShredResultsRequest) (*warifuv1.ShredResultsResponse, error) {
	entry, actor, err := s.prepareDataKeyChange(ctx, "results.shred", m, true)
	if err != nil {
		return nil, err
	}
	effects := []string{
		"duplicates are still detected, but never receive the results that are stored now",
		"results that the destroyed keys encrypt become permanently unreadable, except in a backup that contains those keys",
		"results that were stored unencrypted are only hidden; they stay in backups, and in the store's files until their records expire or are erased",
	}
	if m.GetConsumer() != "" {
		effects = append(effects, "results that the tenant's data key encrypts, such as those from before the consumer was declared, are only hidden until the whole tenant is shredded")
	}
	c := s.consequence(ctx, actor.tenant, m.GetConsumer(), effects)
	if m.GetChange().GetDryRun() {
		version := actor.tenant.Version
		if m.GetConsumer() != "" {
			version = actor.consumer(actor.tenantID(), m.GetConsumer()).Version
		}
		return &warifuv1.ShredResultsResponse{Consequence: c}, checkVersion(m.GetChange(), version)
	}
	if err := s.cfg.DataKeys.Shred(ctx, actor.tenantID(), m.GetConsumer(), m.GetChange().GetExpectedVersion(), entry); err != nil {
		return nil, writeFault(err)
	}
	if err := s.cfg.Refresh(ctx); err != nil {
		s.cfg.Logger.WarnContext(ctx, "data keys destroyed, but reloading tenants and keys failed; this server will apply the change at the next reload", "error", err)
	}
	return &warifuv1.ShredResultsResponse{Consequence: c}, nil
}

type dataKeyRequest interface {
	changeRequest
	GetTenant() string
	GetConsumer() string
}

// prepareDataKeyChange validates a request to rotate or destroy encryption keys, and builds its
// audit entry. Unlike other entries, this one omits the old and new values, so that key material
// never reaches the audit log.
func (s *tenantService) prepareDataKeyChange(ctx context.Context, action string, m dataKeyRequest, versionRequired bool) (registry.AuditEntry, *caller, error) {
	var none registry.AuditEntry
	if err := validateChange(m.GetChange(), versionRequired); err != nil {
		return none, nil, err
	}
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return none, nil, err
	}
	if s.cfg.DataKeys == nil {
		return none, nil, errNotSealed
	}
	target := m.GetConsumer()
	if target == "" {
		target = actor.tenant.Name
	} else if actor.declared(actor.tenantID(), target) == nil {
		return none, nil, errNoConsumer
	}
	entry := actor.auditEntry(action, target, m.GetChange(), nil, nil)
	entry.Change = actor.changeID(m) // makes a retry idempotent
	return entry, actor, nil
}
