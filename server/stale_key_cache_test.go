package server_test

import (
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
)

// A stale cache may have missed a revocation. Keys from the configuration still work.
func TestStaleKeyCacheRejectsStoredKeysUntilReloaded(t *testing.T) {
	t.Parallel()
	var synced *tenant.Syncer
	in := newInstallation(t, func(c *server.Config) {
		var err error
		synced, err = tenant.NewSyncer(tenant.SyncConfig{Registry: c.Platform.Registry, Directory: c.Directory, Configured: c.Directory.Table(), Clock: c.Clock, AgeMax: tenant.AgeMaxMin})
		if err == nil {
			_, err = synced.First(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
		c.Synced = synced
	})
	in.createTenant("acme", map[string][]string{"acme": {"claim"}})
	load := func() {
		if _, err := synced.First(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	load()
	claimAs := func(key, event string) error {
		_, err := in.client(key).Claim(t.Context(), claimRequest(event, attemptA))
		return err
	}
	for _, key := range []string{"acme", "shop"} {
		if err := claimAs(key, "fresh"); err != nil {
			t.Errorf("%s with a fresh cache: %v, want nil", key, err)
		}
	}
	in.clock.Advance(tenant.AgeMaxMin + time.Second)
	mustFailWith(t, claimAs("acme", "stale"), warifuv1.Reason_REASON_STORE_UNAVAILABLE)
	if err := claimAs("shop", "stale"); err != nil {
		t.Errorf("configured key with a stale cache: %v, want nil", err)
	}
	load()
	if err := claimAs("acme", "stale"); err != nil {
		t.Errorf("stored key after a reload: %v, want nil", err)
	}
}
