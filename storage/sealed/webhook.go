package sealed

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Each encrypted field of a webhook has this form, with its last two parts in base64:
//
//	sealed:KEK ID:wrapped key:nonce, AES-256-GCM ciphertext and tag
//
// The key is the field's own. A data key would not do, because shredding a tenant's results would
// then destroy its webhook. Fields are encrypted separately, and a stored webhook may have only some
// of them encrypted.

var errWebhookField = errors.New("the stored value is damaged, or has the format of a later release")

// webhookField is a confidential field, and the data that ties its ciphertext to its place.
type webhookField struct {
	text *string
	aad  []byte
}

func webhookFields(tenant claim.TenantID, w *registry.Webhook) []webhookField {
	aad := binary.BigEndian.AppendUint64([]byte("warifu webhook\x00"), uint64(tenant)) //nolint:gosec // only the bit pattern matters
	aad = append(aad, w.ID[:]...)
	url, secret := slices.Concat(aad, []byte("url")), slices.Concat(aad, []byte("secret"))
	return []webhookField{{&w.URL, url}, {&w.Secret, secret}, {&w.Previous, secret}} // a rotation moves Secret to Previous
}

// SealWebhook returns a copy of w with the first KEK applied to each field that is not encrypted yet.
func (r *Ring) SealWebhook(ctx context.Context, tenant claim.TenantID, w *registry.Webhook) (*registry.Webhook, error) {
	return r.sealWebhook(ctx, r.cfg.KEKs[0], tenant, w)
}

func (r *Ring) sealWebhook(ctx context.Context, kek KEK, tenant claim.TenantID, w *registry.Webhook) (*registry.Webhook, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	out := *w
	for _, f := range webhookFields(tenant, &out) {
		if *f.text == "" || strings.HasPrefix(*f.text, registry.SealedPrefix) {
			continue
		}
		if err := f.seal(ctx, kek); err != nil {
			return nil, fmt.Errorf("encrypt a webhook with the key %q: %w", kek.ID(), err)
		}
	}
	return &out, nil
}

// OpenWebhook returns a copy of w with all fields decrypted. Its errors can be shown to the tenant.
func (r *Ring) OpenWebhook(ctx context.Context, tenant claim.TenantID, w *registry.Webhook) (*registry.Webhook, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	out := *w
	for _, f := range webhookFields(tenant, &out) {
		if !strings.HasPrefix(*f.text, registry.SealedPrefix) {
			continue
		}
		if err := f.open(ctx, r.keks); err != nil {
			return nil, fmt.Errorf("cannot decrypt the webhook: %w", err)
		}
	}
	return &out, nil
}

func (f webhookField) seal(ctx context.Context, kek KEK) error {
	key := newSecret()
	wrapped, err := kek.Wrap(ctx, key[:], f.aad)
	if err != nil {
		return err
	}
	gcm, err := newGCM(key[:])
	if err != nil {
		return err
	}
	encode := base64.RawStdEncoding.EncodeToString
	ciphertext := gcm.Seal(nil, nil, []byte(*f.text), f.aad) //nolint:gosec // G407: the AEAD draws a random nonce
	*f.text = registry.SealedPrefix + kek.ID() + ":" + encode(wrapped) + ":" + encode(ciphertext)
	return nil
}

func (f webhookField) open(ctx context.Context, keks map[string]KEK) error {
	parts := strings.Split(strings.TrimPrefix(*f.text, registry.SealedPrefix), ":")
	if len(parts) != 3 {
		return errWebhookField
	}
	wrapped, wrappedErr := base64.RawStdEncoding.DecodeString(parts[1])
	ciphertext, ciphertextErr := base64.RawStdEncoding.DecodeString(parts[2])
	if wrappedErr != nil || ciphertextErr != nil {
		return errWebhookField
	}
	kek := keks[parts[0]]
	if kek == nil {
		return fmt.Errorf("the key %q is not in the server's seal_key_files", parts[0])
	}
	key, err := kek.Unwrap(ctx, wrapped, f.aad)
	if err != nil {
		return err
	}
	gcm, err := newGCM(key)
	if err != nil {
		return errWebhookField
	}
	plain, err := gcm.Open(nil, nil, ciphertext, f.aad)
	if err != nil {
		return errWebhookField
	}
	*f.text = string(plain)
	return nil
}

func needsOtherKEK(w *registry.Webhook, kek string) bool {
	return slices.ContainsFunc(w.KEKs(), func(id string) bool { return id != kek })
}

// rewrapWebhooks leaves unencrypted webhooks to the servers, which know whether all of them can decrypt.
func (r *Ring) rewrapWebhooks(ctx context.Context, to KEK, audit registry.AuditEntry) (done int, err error) {
	var failed []error
	for id, row := range r.cache.Load().tenants.All() {
		if !needsOtherKEK(row.Webhook, to.ID()) {
			continue
		}
		if err := ctx.Err(); err != nil {
			return done, errors.Join(append(failed, fmt.Errorf("rewrap: %w", err))...)
		}
		if err := r.rewrapWebhook(ctx, to, id, audit); err != nil {
			failed = append(failed, fmt.Errorf("rewrap: the webhook of tenant %d: %w", id, err))
			continue
		}
		done++
	}
	return done, errors.Join(failed...)
}

func (r *Ring) rewrapWebhook(ctx context.Context, to KEK, id claim.TenantID, audit registry.AuditEntry) error {
	for range conflictsMax {
		if err := r.refresh(ctx); err != nil {
			return err
		}
		stored := r.cache.Load().tenants.Get(id)
		if stored == nil || !needsOtherKEK(stored.Webhook, to.ID()) {
			return nil
		}
		plain, err := r.OpenWebhook(ctx, id, stored.Webhook)
		if err != nil {
			return err
		}
		row := *stored
		if row.Webhook, err = r.sealWebhook(ctx, to, id, plain); err != nil {
			return err
		}
		entry := withAuditDefaults(audit, "webhook.rewrap")
		entry.Tenant, entry.Target = id, row.Name
		err = r.apply(ctx, registry.Change{ID: registry.NewID(), Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}, Audit: []registry.AuditEntry{entry}})
		if !errors.Is(err, registry.ErrConflict) {
			return err
		}
	}
	return fmt.Errorf("%w: %w", registry.ErrConflict, errTooManyConflicts)
}
