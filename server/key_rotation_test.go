package server_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/console"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const keyDay = 24 * time.Hour

// rotate rotates a key of the tenant acme, and checks that the new key has the lifetime. 0 means no expiry.
func (in *installation) rotate(id string, lifetime time.Duration) *warifuv1.Key {
	in.t.Helper()
	res, err := in.tenantAdmin("platform").RotateKey(in.t.Context(), &warifuv1.RotateKeyRequest{
		Tenant: "acme", Id: id, Overlap: durationpb.New(keyDay), Change: changeAtVersion(0),
	})
	if err != nil {
		in.t.Fatal(err)
	}
	var got time.Duration
	if expires := res.GetKey().GetExpiresAt(); expires != nil {
		got = expires.AsTime().Sub(in.clock.Now())
	}
	if got != lifetime {
		in.t.Fatalf("the new key is valid for %v, want %v", got, lifetime)
	}
	return res.GetKey()
}

func (in *installation) putKeys(entry registry.AuditEntry, keys ...registry.Key) {
	in.t.Helper()
	entry.Actor = "test"
	for part := range slices.Chunk(keys, registry.ChangeRowsMax) {
		c := registry.Change{ID: registry.NewID(), Audit: []registry.AuditEntry{entry}}
		for _, k := range part {
			k.Secret = registry.Hash{1}
			c.Keys = append(c.Keys, registry.Put(k))
		}
		if _, err := in.registryStore.Apply(in.t.Context(), c); err != nil {
			in.t.Fatal(err)
		}
	}
}

func TestRotationKeepsTheLifetime(t *testing.T) {
	t.Parallel()
	for _, lifetime := range []time.Duration{90 * keyDay, 0} {
		in := newInstallation(t)
		in.createTenant("acme", nil)
		create := &warifuv1.CreateKeyRequest{Tenant: "acme", Scopes: []string{"claim"}, Change: changeAtVersion(0)}
		if lifetime > 0 {
			create.ExpiresAt = timestamppb.New(in.clock.Now().Add(lifetime))
		}
		created, err := in.tenantAdmin("platform").CreateKey(t.Context(), create)
		if err != nil {
			t.Fatal(err)
		}
		key := created.GetKey()
		for range 3 {
			in.clock.Advance(80 * keyDay)
			// The response is lost, and the resend must not create a second key.
			lost := &warifuv1.RotateKeyRequest{Tenant: "acme", Id: key.GetId(), Change: &warifuv1.Change{Reason: "r", ChangeId: uuid.New().String()}}
			if _, err := in.tenantAdmin("platform").RotateKey(t.Context(), lost); err != nil {
				t.Fatal(err)
			}
			_, err := in.tenantAdmin("platform").RotateKey(t.Context(), lost)
			mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
			in.clock.Advance(time.Hour)
			key = in.rotate(key.GetId(), lifetime) // the old key still works, during the overlap after its rotation
			if !key.GetFirstExpiresAt().AsTime().Equal(create.GetExpiresAt().AsTime()) {
				t.Errorf("first expiry %v, want %v", key.GetFirstExpiresAt(), create.GetExpiresAt())
			}
		}
	}
}

// A key stored before 0.2.0 may have no lifetime, and its rotation passed the expiry on to the new key.
func TestRotationRecoversAnOldKeysLifetimeFromTheAuditLog(t *testing.T) {
	t.Parallel()
	for _, lifetime := range []time.Duration{90 * keyDay, 0} {
		in := newInstallation(t)
		id := claim.TenantID(in.createTenant("acme", nil).GetId())
		first := registry.Key{ID: "first", Tenant: id, Scopes: []string{"claim"}}
		audited := &warifuv1.Key{Id: first.ID}
		if lifetime > 0 {
			first.Expires = claim.FromTime(in.clock.Now().Add(lifetime))
			audited.ExpiresAt = timestamppb.New(first.Expires.Std())
		}
		in.putKeys(registry.AuditEntry{Tenant: id, Action: "key.create", Target: first.ID, After: []byte(protojson.Format(audited))}, first)
		audited.CreatedAt = timestamppb.New(in.clock.Now())

		// Rotate the key in that way.
		in.clock.Advance(80 * keyDay)
		second := first
		second.ID, first.Version, first.Expires = "second", 1, claim.FromTime(in.clock.Now().Add(keyDay))
		in.putKeys(registry.AuditEntry{
			Tenant: id, Action: "key.rotate", Target: first.ID, Before: []byte(protojson.Format(audited)),
			After: []byte(protojson.Format(&warifuv1.Key{Id: second.ID, ExpiresAt: audited.GetExpiresAt()})),
		}, first, second)

		in.clock.Advance(time.Hour)
		in.rotate(first.ID, lifetime)
		in.rotate(second.ID, lifetime)
	}
}

func TestOnlyValidKeysCountTowardsTheLimit(t *testing.T) {
	t.Parallel()
	in := newInstallation(t, withConsole, func(c *server.Config) {
		c.SignOn = &console.SignOn{
			Issuer: "https://id.example", ClientID: "c", ClientSecret: "s", URL: "https://h", Grants: []console.Grant{{Group: "g", KeyID: "ended-0"}},
		}
	})
	// The limit is 1000 valid keys. The oldest expired or revoked keys beyond 1000 are
	// deleted, except ended-0, which single sign-on refers to.
	id, now := claim.TenantID(in.createTenant("acme", nil).GetId()), claim.FromTime(in.clock.Now())
	var keys []registry.Key
	for i := range 1003 {
		k := registry.Key{ID: fmt.Sprint("ended-", i), Tenant: id, Scopes: []string{"claim"}}
		if at := now.Add(time.Duration(i-2000) * time.Second); i%2 == 0 {
			k.Revoked = at
		} else {
			k.Expires = at
		}
		keys = append(keys, k)
	}
	for i := range 998 {
		keys = append(keys, registry.Key{ID: fmt.Sprint("valid-", i), Tenant: id, Scopes: []string{"claim"}})
	}
	in.putKeys(registry.AuditEntry{Action: "test"}, keys...)
	create := func() error {
		_, err := in.tenantAdmin("platform").CreateKey(t.Context(), &warifuv1.CreateKeyRequest{Tenant: "acme", Scopes: []string{"claim"}, Change: changeAtVersion(0)})
		return err
	}
	// The rotation and one new key bring the 998 valid keys to 1000.
	in.rotate("valid-0", 0)
	if err := create(); err != nil {
		t.Fatal(err)
	}
	mustFailWith(t, create(), warifuv1.Reason_REASON_PRECONDITION)

	stored, err := in.registryStore.Load(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	var deleted []string
	for _, k := range keys {
		if !slices.ContainsFunc(stored.Keys, func(s registry.Key) bool { return s.ID == k.ID }) {
			deleted = append(deleted, k.ID)
		}
	}
	if want := []string{"ended-1", "ended-2"}; !slices.Equal(deleted, want) {
		t.Errorf("deleted %v, want %v", deleted, want)
	}
}

// The test's server learns of a key only by loading the registry, as a second server does.
func TestNewKeyWorksAtOnceOnAnotherServer(t *testing.T) {
	t.Parallel()
	var synced *tenant.Syncer
	in := newInstallation(t, withConsole, func(c *server.Config) {
		var err error
		synced, err = tenant.NewSyncer(tenant.SyncConfig{
			Registry: c.Platform.Registry, Directory: c.Directory, Configured: c.Directory.Table(), Clock: c.Clock, Interval: tenant.IntervalMax,
		})
		if err == nil {
			_, err = synced.First(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
		c.Synced, c.Platform.Refresh = synced, func(context.Context) error { return nil }
	})
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = synced.Run(ctx) })
	defer running.Wait()
	defer stop()

	for range interceptor.FailuresPerMinute { // invalid keys get the address throttled, which must not block a new key
		in.post("none", "Claim", "{}")
	}
	for i := range 3 {
		name := fmt.Sprint("team", i)
		in.createTenant(name, map[string][]string{name: {"claim"}})
		if _, err := in.client(name).Claim(t.Context(), claimRequest("e", attemptA)); err != nil {
			t.Fatal(err)
		}
	}
	in.createTenant("acme", map[string][]string{"acme": {"read"}})
	(&browser{testServer: in.testServer}).signIn("acme")

	// An unknown key is rejected only after a reload. If the server cannot reload, the error is retryable.
	in.keys["wrong"], _ = tenant.NewKey("test")
	_, err := in.client("wrong").Claim(t.Context(), claimRequest("e", attemptA))
	mustFailWith(t, err, warifuv1.Reason_REASON_UNAUTHENTICATED)
	stop()
	running.Wait()
	_, err = in.client("wrong").Claim(t.Context(), claimRequest("e", attemptA))
	mustFailWith(t, err, warifuv1.Reason_REASON_STORE_UNAVAILABLE)
}
