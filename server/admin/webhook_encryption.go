package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// encryptInterval is the delay between searches for webhooks that are stored unencrypted.
	encryptInterval = 5 * time.Second
	// compactionDueNote exists from before a webhook is encrypted until its plaintext has left the
	// store's files, so that a restart in between does not leave it there.
	compactionDueNote = "webhooks/compaction-due"
)

// WebhookCipher encrypts the URLs and secrets of the tenants' webhooks. sealed.Ring implements it.
type WebhookCipher interface {
	doubt.WebhookOpener
	// SealWebhook returns a copy in which all of them are encrypted.
	SealWebhook(ctx context.Context, tenant claim.TenantID, w *registry.Webhook) (*registry.Webhook, error)
}

// webhookView is a stored webhook after decryption.
type webhookView struct {
	*registry.Webhook // nil if the tenant has none
	encrypted         bool
	// err says why the webhook cannot be decrypted. Its URL is then unknownURL.
	err error
}

// unknownURL is not empty, because in a file for `warifu apply` that would mean no webhook.
const unknownURL = "(encrypted)"

func (s *webhookService) view(ctx context.Context, t *registry.Tenant) webhookView {
	stored := t.Webhook
	if stored == nil {
		return webhookView{}
	}
	plain, err := doubt.OpenWebhook(ctx, s.cfg.WebhookCipher, t.ID, stored)
	if err != nil {
		plain = new(*stored)
		plain.URL = unknownURL
	}
	return webhookView{Webhook: plain, encrypted: !stored.HasPlaintext(), err: err}
}

// usable returns the error for a call that needs the webhook's URL or secrets.
func (v webhookView) usable() error {
	if v.err == nil {
		return nil
	}
	return fault.New(warifuv1.Reason_REASON_PRECONDITION,
		v.err.Error()+"; ask the operator to restore the key, or delete the webhook and create it again")
}

// storedForm encrypts a tenant's next webhook, unless a server could then not deliver to it. One that
// is encrypted already stays so.
func (a *Admin) storedForm(ctx context.Context, t *registry.Tenant, next *registry.Webhook) (*registry.Webhook, error) {
	if a.cfg.WebhookCipher == nil || next == nil {
		return next, nil
	}
	if len(t.Webhook.KEKs()) == 0 {
		err := a.checkFeature(ctx, presence.EncryptedWebhooks)
		if _, waiting := errors.AsType[*presence.UnsupportedError](err); waiting {
			return next, nil // runWebhookEncryption encrypts it later
		}
		if err != nil {
			return nil, err
		}
	}
	return a.cfg.WebhookCipher.SealWebhook(ctx, t.ID, next)
}

// runWebhookEncryption encrypts the webhooks that were stored before every server could decrypt
// them. It needs no lease, because the rows' versions settle a race between servers.
func (a *Admin) runWebhookEncryption(ctx context.Context) error {
	logged := false
	return leasejob.Run(ctx, a.cfg.Pause, func(ctx context.Context) (time.Duration, error) {
		err := a.encryptWebhooks(ctx)
		if err != nil && !logged && ctx.Err() == nil {
			a.cfg.Logger.WarnContext(ctx, "cannot encrypt the tenants' webhooks yet; will retry", "cause", err)
		}
		logged = err != nil
		return encryptInterval, nil
	})
}

func (a *Admin) encryptWebhooks(ctx context.Context) error {
	snap, err := a.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	var plain []*registry.Tenant
	for t := range snap.tenants.Values() {
		if t.Webhook.HasPlaintext() {
			plain = append(plain, t)
		}
	}
	if len(plain) > 0 {
		if err := a.encryptStored(ctx, plain); err != nil {
			return err
		}
	}
	return a.compactIfDue(ctx)
}

func (a *Admin) encryptStored(ctx context.Context, rows []*registry.Tenant) error {
	if err := a.checkFeature(ctx, presence.EncryptedWebhooks); err != nil {
		return err
	}
	if a.cfg.CompactTenants != nil {
		if err := a.cfg.Registry.PutNote(ctx, compactionDueNote, nil, registry.NoteMax); err != nil {
			return err
		}
	}
	var errs []error
	for _, t := range rows {
		if err := a.encryptWebhook(ctx, *t); err != nil && !errors.Is(err, registry.ErrConflict) { // the next search sees a changed row
			errs = append(errs, fmt.Errorf("tenant %d: %w", t.ID, err))
		}
	}
	return errors.Join(errs...)
}

func (a *Admin) encryptWebhook(ctx context.Context, row registry.Tenant) (err error) {
	if row.Webhook, err = a.cfg.WebhookCipher.SealWebhook(ctx, row.ID, row.Webhook); err != nil {
		return err
	}
	entry := registry.AuditEntry{Tenant: row.ID, Actor: purgeActor, Action: "webhook.encrypt", Target: row.Name, Reason: "encryption at rest is on"}
	return a.apply(ctx, registry.Change{ID: registry.NewID(), Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}, Audit: []registry.AuditEntry{entry}})
}

func (a *Admin) compactIfDue(ctx context.Context) error {
	if a.cfg.CompactTenants == nil {
		return nil
	}
	due, err := a.cfg.Registry.Notes(ctx, compactionDueNote)
	if err != nil || len(due.Notes) == 0 {
		return err
	}
	if err := a.cfg.CompactTenants(ctx); err != nil {
		return err
	}
	a.cfg.Logger.InfoContext(ctx, "encrypted the tenants' webhooks; earlier backups still hold their secrets")
	return a.cfg.Registry.DropNote(ctx, compactionDueNote)
}
