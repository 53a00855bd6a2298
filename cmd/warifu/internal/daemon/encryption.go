package daemon

import (
	"context"
	"fmt"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sealed"
)

// checkEncryptionKeys fails if stored results need a key-encryption key that is missing, or that
// differs from the configured key with the same ID. A server without that key could not replay
// those results, and might store new ones in plaintext.
//
// The snapshot must hold the whole registry, and the key ring must already have loaded it. Corrupt
// tenants and consumers are skipped, because the server rejects their requests anyway.
func (d *daemon) checkEncryptionKeys(ctx context.Context, snapshot *registry.Changes, ring *sealed.Ring) error {
	keks, err := d.config.KEKs()
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	configured := map[string]bool{}
	for _, k := range keks {
		configured[k.ID()] = true
	}
	needed := stores.LiveKeys(snapshot)
	for kek := range needed {
		if !configured[kek] {
			return exit.With(exit.Usage, fmt.Errorf("results in this store are encrypted with the key %q, which is not in seal_key_files; add the key or shred the results", kek))
		}
	}
	if ring == nil {
		return nil
	}
	for kek, k := range needed {
		if _, err := ring.Open(ctx, k.Tenant, k.Consumer, k.ID); err != nil {
			return exit.With(exit.Usage, fmt.Errorf("the key %q in seal_key_files cannot decrypt the data that was encrypted under that ID: %w", kek, err))
		}
	}
	return nil
}

// logUndecryptableWebhooks does not stop the server. Claims do not depend on the key, messages wait
// for it, and if it is lost, only a running server can replace the webhooks.
func (d *daemon) logUndecryptableWebhooks(ctx context.Context, tenants []registry.Tenant, opener doubt.WebhookOpener) {
	for i := range tenants {
		t := &tenants[i]
		if _, err := doubt.OpenWebhook(ctx, opener, t.ID, t.Webhook); err != nil {
			d.log.ErrorContext(ctx, "a tenant's webhook gets no messages; restore the key, or delete the webhook and create it again",
				"tenant", int64(t.ID), "keks", t.Webhook.KEKs(), "cause", err)
		}
	}
}

// openEncryption wraps the store in the encryption layer. It does so even without keys, so that a
// result encrypted earlier is never returned as ciphertext.
func (d *daemon) openEncryption(comps *components, store *stores.Store) error {
	keks, err := d.config.KEKs()
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	c := sealed.Config{Store: store.Store, WritePlain: len(keks) == 0, Logger: d.log, Clock: d.sys.Now}
	if len(keks) > 0 {
		comps.ring, err = sealed.NewRing(sealed.RingConfig{Registry: store.Registry, KEKs: keks, Clock: d.sys.Now, Logger: d.log})
		if err != nil {
			return err
		}
		c.Keys = comps.ring
	}
	comps.store, err = sealed.New(c)
	return err
}
