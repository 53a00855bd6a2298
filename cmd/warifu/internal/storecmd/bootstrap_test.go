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

// shaky is a registry whose first changes are made, and answered with doubt.
type shaky struct {
	registry.Registry
	doubts int
	sent   []registry.ID
}

func (s *shaky) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	s.sent = append(s.sent, c.ID)
	done, err := s.Registry.Apply(ctx, c)
	if err == nil && len(s.sent) <= s.doubts {
		return registry.Applied{}, storage.ErrUnknown
	}
	return done, err
}

// embedded is a registry in a fresh folder.
func embedded(t *testing.T) registry.Registry {
	t.Helper()
	store := clitest.OpenEmbedded(t, t.TempDir())
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return store.Registry()
}

func newBootstrapping() *bootstrapCommand {
	return &bootstrapCommand{sys: &system.System{Now: time.Now, Stderr: io.Discard}, env: "live", reason: "r"}
}

// clinging is a registry that gives no lease back.
type clinging struct{ registry.Registry }

func (clinging) Unlease(context.Context, string, claim.Fence) error { return storage.ErrUnavailable }

// TestBootstrapTellsTheKey: also when what comes after it fails.
func TestBootstrapTellsTheKey(t *testing.T) {
	t.Parallel()
	b := newBootstrapping()
	var stderr bytes.Buffer
	b.sys.Stderr = &stderr
	rows := clinging{embedded(t)}
	text, made, err := b.createKey(t.Context(), rows)
	if err != nil || !strings.Contains(stderr.String(), "warning: could not release the bootstrap lock") {
		t.Fatalf("%v, %q", err, stderr.String())
	}
	clitest.WantBootstrapped(t, rows, 1, clitest.BootstrapKey{Key: text, ID: made.ID, Scopes: made.Scopes}, "r")
}

func TestBootstrapScopesIgnoreCase(t *testing.T) {
	t.Parallel()
	b := newBootstrapping()
	b.out.Format, b.extraScopes = "table", []string{"READ", "Resolve", "read"}
	if err := b.validate(); err != nil {
		t.Fatal(err)
	}
	_, made, err := b.createKey(t.Context(), embedded(t))
	if got := strings.Join(made.Scopes, " "); err != nil || got != "admin:platform admin:tenant read resolve" {
		t.Errorf("scopes %q: %v", got, err)
	}
}

// TestBootstrapInDoubt: one key, however often the change is sent.
func TestBootstrapInDoubt(t *testing.T) {
	t.Parallel()
	rows := &shaky{Registry: embedded(t), doubts: 2}
	text, made, err := newBootstrapping().createKey(t.Context(), rows)
	if err != nil {
		t.Fatal(err)
	}
	if len(rows.sent) != 3 || rows.sent[0] != rows.sent[2] || rows.sent[0] == (registry.ID{}) {
		t.Errorf("sent: %v", rows.sent)
	}
	clitest.WantBootstrapped(t, rows, 1, clitest.BootstrapKey{Key: text, ID: made.ID, Scopes: made.Scopes}, "r")
	never := &shaky{Registry: embedded(t), doubts: changeAttemptsMax}
	if _, _, err := newBootstrapping().createKey(t.Context(), never); !errors.Is(err, storage.ErrUnknown) || len(never.sent) != changeAttemptsMax {
		t.Errorf("%v after %d", err, len(never.sent))
	}
}

// TestBootstrapOneAtATime: the lease keeps others out, and is given back.
func TestBootstrapOneAtATime(t *testing.T) {
	t.Parallel()
	rows := embedded(t)
	other, held, err := rows.Lease(t.Context(), bootstrapLease, "other", bootstrapLeaseTTL)
	if err != nil || !held {
		t.Fatal(held, err)
	}
	if _, _, err := newBootstrapping().createKey(t.Context(), rows); exit.CodeOf(err) != exit.Conflict {
		t.Errorf("beside another: %v", err)
	}
	if err := rows.Unlease(t.Context(), bootstrapLease, other.Fence); err != nil {
		t.Fatal(err)
	}
	for n, want := range []int{exit.OK, exit.Conflict} {
		_, _, err := newBootstrapping().createKey(t.Context(), rows)
		if err == nil && want != exit.OK || err != nil && exit.CodeOf(err) != want {
			t.Errorf("try %d: %v", n, err)
		}
	}
}

// TestBootstrapCountsActiveKeys: one that works is in the way, and no other.
func TestBootstrapCountsActiveKeys(t *testing.T) {
	t.Parallel()
	admin := []string{"admin:tenant", "admin:platform"}
	for name, c := range map[string]struct {
		key  registry.Key
		want bool
	}{
		"works":        {registry.Key{ID: "k", Scopes: admin}, true},
		"expires":      {registry.Key{ID: "k", Scopes: admin, Expires: 11}, true},
		"expired":      {registry.Key{ID: "k", Scopes: admin, Expires: 10}, false},
		"revoked":      {registry.Key{ID: "k", Scopes: admin, Revoked: 1}, false},
		"deleted":      {registry.Key{ID: "k", Scopes: admin, Head: registry.Head{Deleted: true}}, false},
		"of a tenant":  {registry.Key{ID: "k", Scopes: admin, Tenant: 1}, false},
		"reads only":   {registry.Key{ID: "k", Scopes: []string{"read"}}, false},
		"has no scope": {registry.Key{ID: "k"}, false},
	} {
		if got := activePlatformKey([]registry.Key{c.key}, 10) != nil; got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
