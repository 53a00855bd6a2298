package storecmd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// `warifu keys bootstrap` writes the first platform admin key directly to the registry, the part of
// the store that holds tenants and keys. It holds a registry lease as a lock while it does so.

// lostReplyRegistry applies every change, but reports an unknown outcome for the first lostReplies.
type lostReplyRegistry struct {
	registry.Registry
	lostReplies int
	sent        []registry.ID
}

func (s *lostReplyRegistry) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	s.sent = append(s.sent, c.ID)
	done, err := s.Registry.Apply(ctx, c)
	if err == nil && len(s.sent) <= s.lostReplies {
		return registry.Applied{}, storage.ErrUnknown
	}
	return done, err
}

func newEmbeddedRegistry(t *testing.T) registry.Registry {
	t.Helper()
	store := clitest.OpenEmbedded(t, t.TempDir())
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return store.Registry()
}

func newTestBootstrapCommand() *bootstrapCommand {
	return &bootstrapCommand{sys: &system.System{Now: time.Now, Stderr: io.Discard}, env: "live", reason: "r"}
}

type failingUnleaseRegistry struct{ registry.Registry }

func (failingUnleaseRegistry) Unlease(context.Context, string, claim.Fence) error {
	return storage.ErrUnavailable
}

func TestBootstrapReturnsTheKeyIfReleasingTheLockFails(t *testing.T) {
	t.Parallel()
	b := newTestBootstrapCommand()
	var stderr bytes.Buffer
	b.sys.Stderr = &stderr
	reg := failingUnleaseRegistry{newEmbeddedRegistry(t)}
	text, key, err := b.createKey(t.Context(), reg)
	if err != nil || !strings.Contains(stderr.String(), "warning: could not release the bootstrap lock") {
		t.Fatalf("error = %v, stderr %q; want success with a warning about the lock", err, stderr.String())
	}
	// The registry must hold exactly 1 key, this one, audited with the reason "r".
	clitest.WantBootstrapped(t, reg, 1, clitest.BootstrapKey{Key: text, ID: key.ID, Scopes: key.Scopes}, "r")
}

func TestBootstrapScopesIgnoreCase(t *testing.T) {
	t.Parallel()
	b := newTestBootstrapCommand()
	b.out.Format, b.extraScopes = "table", []string{"READ", "Resolve", "read"}
	if err := b.validate(); err != nil {
		t.Fatal(err)
	}
	_, key, err := b.createKey(t.Context(), newEmbeddedRegistry(t))
	if got := strings.Join(key.Scopes, " "); err != nil || got != "admin:platform admin:tenant read resolve" {
		t.Errorf("scopes = %q, error %v; want the admin scopes, read and resolve, once each in lower case", got, err)
	}
}

func TestBootstrapRetriesLostRepliesAndCreatesOneKey(t *testing.T) {
	t.Parallel()
	reg := &lostReplyRegistry{Registry: newEmbeddedRegistry(t), lostReplies: 2}
	text, key, err := newTestBootstrapCommand().createKey(t.Context(), reg)
	if err != nil {
		t.Fatal(err)
	}
	if len(reg.sent) != 3 || reg.sent[0] != reg.sent[2] || reg.sent[0] == (registry.ID{}) {
		t.Errorf("change IDs sent = %v, want the same non-zero ID 3 times", reg.sent)
	}
	clitest.WantBootstrapped(t, reg, 1, clitest.BootstrapKey{Key: text, ID: key.ID, Scopes: key.Scopes}, "r")
	alwaysLost := &lostReplyRegistry{Registry: newEmbeddedRegistry(t), lostReplies: changeAttemptsMax}
	if _, _, err := newTestBootstrapCommand().createKey(t.Context(), alwaysLost); !errors.Is(err, storage.ErrUnknown) || len(alwaysLost.sent) != changeAttemptsMax {
		t.Errorf("error = %v after %d attempts, want ErrUnknown after %d", err, len(alwaysLost.sent), changeAttemptsMax)
	}
}

func TestBootstrapConflictsWithAHeldLockOrAnExistingKey(t *testing.T) {
	t.Parallel()
	reg := newEmbeddedRegistry(t)
	other, held, err := reg.Lease(t.Context(), bootstrapLease, "other", bootstrapLeaseTTL)
	if err != nil || !held {
		t.Fatalf("taking the lock: held = %v, error %v; want it held", held, err)
	}
	if _, _, err := newTestBootstrapCommand().createKey(t.Context(), reg); exit.CodeOf(err) != exit.Conflict {
		t.Errorf("while another holds the lock: error = %v, want a conflict", err)
	}
	if err := reg.Unlease(t.Context(), bootstrapLease, other.Fence); err != nil {
		t.Fatal(err)
	}
	// The first run creates the key, which then blocks the second.
	for n, want := range []int{exit.OK, exit.Conflict} {
		_, _, err := newTestBootstrapCommand().createKey(t.Context(), reg)
		if err == nil && want != exit.OK || err != nil && exit.CodeOf(err) != want {
			t.Errorf("run %d: error = %v, want exit code %d", n, err, want)
		}
	}
}

// The current time is 10.
func TestOnlyAnActivePlatformAdminKeyBlocksBootstrap(t *testing.T) {
	t.Parallel()
	admin := []string{"admin:tenant", "admin:platform"}
	for name, c := range map[string]struct {
		key  registry.Key
		want bool
	}{
		"active":        {registry.Key{ID: "k", Scopes: admin}, true},
		"expires later": {registry.Key{ID: "k", Scopes: admin, Expires: 11}, true},
		"expired":       {registry.Key{ID: "k", Scopes: admin, Expires: 10}, false},
		"revoked":       {registry.Key{ID: "k", Scopes: admin, Revoked: 1}, false},
		"deleted":       {registry.Key{ID: "k", Scopes: admin, Head: registry.Head{Deleted: true}}, false},
		"of a tenant":   {registry.Key{ID: "k", Scopes: admin, Tenant: 1}, false},
		"reads only":    {registry.Key{ID: "k", Scopes: []string{"read"}}, false},
		"has no scope":  {registry.Key{ID: "k"}, false},
	} {
		if got := activePlatformKey([]registry.Key{c.key}, 10) != nil; got != c.want {
			t.Errorf("%s: counts as an active platform key = %v, want %v", name, got, c.want)
		}
	}
}
