package sealed

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func plainWebhook() *registry.Webhook {
	return &registry.Webhook{ID: registry.NewID(), Version: 3, URL: "https://example.com/token", Secret: "whsec_new", Previous: "whsec_old", PreviousUntil: 9}
}

// sealedWebhook returns w with its URL and secrets encrypted under a key-encryption key (KEK).
func (b *fixture) sealedWebhook(tenant claim.TenantID, w *registry.Webhook) *registry.Webhook {
	b.t.Helper()
	sealed, err := b.ring.SealWebhook(b.t.Context(), tenant, w)
	if err != nil {
		b.t.Fatal(err)
	}
	return sealed
}

func TestSealedWebhookIsBoundToItsTenantIDAndField(t *testing.T) {
	t.Parallel()
	b, plain := newFixture(t), plainWebhook()
	sealed := b.sealedWebhook(1, plain)
	if text := fmt.Sprint(sealed.URL, sealed.Secret, sealed.Previous); sealed.HasPlaintext() || strings.Contains(text, "whsec_") || strings.Contains(text, "example.com") {
		t.Fatalf("stored fields contain plaintext: %s", text)
	}
	if got, err := b.ring.OpenWebhook(t.Context(), 1, sealed); err != nil || *got != *plain {
		t.Fatalf("OpenWebhook = %#v, %v; want the original", got, err)
	}
	if _, err := b.ring.OpenWebhook(t.Context(), 2, sealed); err == nil {
		t.Error("it opens for another tenant")
	}
	if _, err := b.newRing(newFakeKMS("kms-2")).OpenWebhook(t.Context(), 1, sealed); err == nil || !strings.Contains(err.Error(), "kms-1") {
		t.Errorf("err = %v, want it to name the missing KEK kms-1", err)
	}
	for name, change := range map[string]func(*registry.Webhook){
		"another webhook":       func(w *registry.Webhook) { w.ID = registry.NewID() },
		"the secret as the URL": func(w *registry.Webhook) { w.URL = w.Secret },
		"a shortened field":     func(w *registry.Webhook) { w.Secret = w.Secret[:len(w.Secret)-4] },
		"only the prefix":       func(w *registry.Webhook) { w.Previous = registry.SealedPrefix },
	} {
		changed := *sealed
		change(&changed)
		if _, err := b.ring.OpenWebhook(t.Context(), 1, &changed); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestWebhookThatAnEarlierReleaseRotatedIsSealedAgain(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	// An earlier release rotates the secret without encrypting the new one.
	rotated := b.sealedWebhook(1, plainWebhook())
	rotated.Previous, rotated.Secret = rotated.Secret, "whsec_newest"
	sealed := b.sealedWebhook(1, rotated)
	got, err := b.ring.OpenWebhook(t.Context(), 1, sealed)
	if err != nil || !rotated.HasPlaintext() || sealed.HasPlaintext() || got.Secret != "whsec_newest" || got.Previous != "whsec_new" {
		t.Errorf("OpenWebhook = %#v, %v; want both secrets, stored encrypted", got, err)
	}
}

// Rewrap encrypts under another KEK. A second call finds nothing to do.
func TestRewrapMovesOnlyEncryptedWebhooks(t *testing.T) {
	t.Parallel()
	b, plain, newKEK := newFixture(t), plainWebhook(), newFakeKMS("kms-2")
	load := func() []registry.Tenant {
		c, err := b.reg.Load(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		slices.SortFunc(c.Tenants, func(a, b registry.Tenant) int { return int(a.ID - b.ID) })
		return c.Tenants
	}
	rows := load()
	rows[0].Webhook, rows[1].Webhook = b.sealedWebhook(rows[0].ID, plain), plain
	b.apply(registry.Change{
		ID: registry.NewID(), Tenants: []registry.Write[registry.Tenant]{registry.Put(rows[0]), registry.Put(rows[1])}, Audit: []registry.AuditEntry{{Actor: "test", Action: "test"}},
	})
	if done, err := b.newRing(newKEK).Rewrap(t.Context(), "kms-2", auditReason()); err == nil || done.Webhooks != 0 {
		t.Errorf("Rewrap without the old KEK = %+v, %v; want an error and no webhooks", done, err)
	}
	for _, want := range []int{1, 0} {
		if done, err := b.newRing(newKEK, b.kms).Rewrap(t.Context(), "kms-2", auditReason()); err != nil || done.Webhooks != want {
			t.Fatalf("%+v, %v; want %d webhooks", done, err, want)
		}
	}
	rows = load()
	got, err := b.newRing(newKEK).OpenWebhook(t.Context(), rows[0].ID, rows[0].Webhook)
	if err != nil || *got != *plain || !slices.Equal(rows[0].Webhook.KEKs(), []string{"kms-2"}) || *rows[1].Webhook != *plain {
		t.Errorf("rewrapped webhook = %#v, %v, plaintext webhook = %#v; want the original contents, the first under kms-2", got, err, *rows[1].Webhook)
	}
}
