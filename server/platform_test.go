package server_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// installation is a test server with a registry (the store of tenants, consumers, keys and the
// audit log) and the platform admin key "platform".
// The configured tenants have IDs 1-3, so the first tenant in the registry gets 4.
type installation struct {
	*testServer
	registryStore *storagetest.RegistryModel
	// paused receives each delay of a background job. Receiving lets the job continue.
	paused  chan time.Duration
	refresh func(context.Context) error
}

func newInstallation(t *testing.T, opts ...option) *installation {
	t.Helper()
	in := &installation{paused: make(chan time.Duration)}
	in.testServer = newTestServer(t, append([]option{func(c *server.Config) {
		in.registryStore = storagetest.NewRegistryModel(c.Clock)
		configured := c.Directory.Table()
		rows, err := tenant.NewRows(configured)
		if err != nil {
			t.Fatal(err)
		}
		in.refresh = func(ctx context.Context) error {
			changes, err := in.registryStore.Load(ctx, rows.Revision())
			if err != nil {
				return err
			}
			for _, fault := range rows.Merge(&changes) {
				t.Errorf("the cache skipped a row: %v", fault)
			}
			marks, err := tenant.ReadMarks(ctx, in.registryStore)
			if err != nil {
				return err
			}
			rows.Restore(marks.Restored())
			c.Directory.Swap(rows.Table())
			return nil
		}
		c.Platform = &server.Platform{
			Registry: in.registryStore, Refresh: in.refresh, Owner: "test", Reserved: 3,
			Pause: func(ctx context.Context, d time.Duration) error {
				select {
				case in.paused <- d:
					return ctx.Err()
				case <-ctx.Done():
					return ctx.Err()
				}
			},
		}
	}}, opts...)...)
	in.keys["platform"] = in.platformKey("admin:platform", "admin:tenant", "read", "resolve")
	return in
}

// platformKey writes a platform admin key directly to the registry, as a bootstrap does.
func (in *installation) platformKey(scopes ...string) string {
	in.t.Helper()
	text, made := tenant.NewKey("test")
	_, err := in.registryStore.Apply(in.t.Context(), registry.Change{
		ID:    registry.ID(uuid.New()),
		Keys:  []registry.Write[registry.Key]{registry.Put(registry.Key{ID: made.ID, Secret: registry.Hash(made.SecretSHA256), Scopes: scopes})},
		Audit: []registry.AuditEntry{{Actor: "test", Action: "bootstrap"}},
	})
	if err != nil {
		in.t.Fatal(err)
	}
	changes, err := in.registryStore.Load(in.t.Context(), 0)
	if err != nil {
		in.t.Fatal(err)
	}
	rows, err := tenant.NewRows(in.table)
	if err != nil {
		in.t.Fatal(err)
	}
	rows.Merge(&changes)
	in.dir.Swap(rows.Table())
	return text
}

func (in *installation) platformAdmin(key string) warifuv1connect.PlatformAdminServiceClient {
	return warifuv1connect.NewPlatformAdminServiceClient(in.connectClient(key))
}

func (in *installation) tenantAdmin(key string) warifuv1connect.TenantAdminServiceClient {
	return warifuv1connect.NewTenantAdminServiceClient(in.connectClient(key))
}

// changeAtVersion returns an audited Change that expects the given version. 0 creates a row.
func changeAtVersion(version int64) *warifuv1.Change {
	return &warifuv1.Change{Reason: "a test", ExpectedVersion: version}
}

// createTenant creates a tenant, and an API key with the given scopes for each name in keys.
func (in *installation) createTenant(name string, keys map[string][]string) *warifuv1.Tenant {
	in.t.Helper()
	made, err := in.platformAdmin("platform").CreateTenant(in.t.Context(), &warifuv1.CreateTenantRequest{Name: name, Change: changeAtVersion(0)})
	if err != nil {
		in.t.Fatal(err)
	}
	for key, scopes := range keys {
		k, err := in.tenantAdmin("platform").CreateKey(in.t.Context(), &warifuv1.CreateKeyRequest{Tenant: name, Scopes: scopes, Change: changeAtVersion(0)})
		if err != nil {
			in.t.Fatal(err)
		}
		in.keys[key] = k.GetSecret()
	}
	return made.GetTenant()
}

func mustFailWith(t *testing.T, err error, want warifuv1.Reason) {
	t.Helper()
	if err == nil {
		t.Fatalf("no error, want %v", want)
	}
	if got := errorInfo(t, err).GetReason(); got != want {
		t.Fatalf("%v: reason %v, want %v", err, got, want)
	}
}

// The steps are: create, declare a consumer, claim, rotate a key, and suspend.
func TestTenantLifecycleTakesEffectAndIsAudited(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	acme := in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}, "acme admin": {"admin:tenant"}})
	in.createTenant("globex", map[string][]string{"globex": {"claim"}})
	if acme.GetId() <= 3 || acme.GetVersion() != 1 {
		t.Errorf("tenant = %v, want version 1 and an ID above the configured tenants'", acme)
	}
	admin := in.tenantAdmin("acme admin")

	// The retention defaults to twice the redelivery window.
	put, err := admin.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Change: changeAtVersion(0), Policy: &warifuv1.ConsumerPolicy{
		OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN, RedeliveryWindow: durationpb.New(4 * time.Hour),
	}})
	if err != nil {
		t.Fatal(err)
	}
	policy, err := in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "orders"})
	if err != nil || policy.GetVersion() != put.GetConsumer().GetPolicyVersion() || policy.GetPolicy().GetRetention().AsDuration() != 8*time.Hour {
		t.Fatalf("policy = %v, %v, want the version of %v and 8h retention", policy, err, put)
	}

	claimed, err := in.client("acme").Claim(ctx, claimRequest("e-1", attemptA))
	if err != nil || claimed.GetDecision() != warifuv1.Decision_DECISION_GRANTED {
		t.Fatalf("claim = %v, %v, want a grant", claimed, err)
	}
	again, err := in.client("globex").Claim(ctx, claimRequest("e-1", attemptB))
	if err != nil || again.GetDecision() != warifuv1.Decision_DECISION_GRANTED {
		t.Fatalf("the same event for another tenant = %v, %v, want a grant", again, err)
	}

	keys, err := admin.ListKeys(ctx, &warifuv1.ListKeysRequest{})
	if err != nil || len(keys.GetKeys()) != 2 {
		t.Fatalf("keys = %v, %v, want 2", keys, err)
	}
	old := keys.GetKeys()[slices.IndexFunc(keys.GetKeys(), func(k *warifuv1.Key) bool { return slices.Contains(k.GetScopes(), "claim") })]
	rotated, err := admin.RotateKey(ctx, &warifuv1.RotateKeyRequest{Id: old.GetId(), Overlap: durationpb.New(time.Hour), Change: changeAtVersion(0)})
	if err != nil {
		t.Fatal(err)
	}
	in.keys["acme new"] = rotated.GetSecret()
	for _, key := range []string{"acme", "acme new"} {
		if _, err := in.client(key).Claim(ctx, claimRequest("e-2", attemptA)); err != nil {
			t.Errorf("%s within the overlap: %v", key, err)
		}
	}
	in.clock.Advance(time.Hour)
	if _, err := in.client("acme").Claim(ctx, claimRequest("e-2", attemptA)); connect.CodeOf(err) != connect.CodeUnauthenticated {
		t.Errorf("the old key after the overlap = %v, want unauthenticated", err)
	}

	suspended, err := in.platformAdmin("platform").SuspendTenant(ctx, &warifuv1.SuspendTenantRequest{Name: "acme", Change: changeAtVersion(1)})
	if err != nil || suspended.GetTenant().GetState() != warifuv1.TenantState_TENANT_STATE_SUSPENDED {
		t.Fatalf("SuspendTenant = %v, %v, want SUSPENDED", suspended, err)
	}
	_, err = in.client("acme new").Claim(ctx, claimRequest("e-3", attemptA))
	mustFailWith(t, err, warifuv1.Reason_REASON_TENANT_SUSPENDED)
	res, err := in.client("acme new").Complete(ctx, &warifuv1.CompleteRequest{
		Consumer: "orders", EventId: "e-1", AttemptId: attemptA, Fence: claimed.GetGrant().GetFence(), Completion: succeeded("done"),
	})
	if err != nil || !res.GetAccepted() {
		t.Errorf("completion of an earlier grant = %v, %v, want accepted", res, err)
	}

	log, err := in.tenantAdmin("platform").ListAudit(ctx, &warifuv1.ListAuditRequest{Tenant: "acme"})
	if err != nil {
		t.Fatal(err)
	}
	var actions []string
	for _, e := range log.GetEntries() {
		actions = append(actions, e.GetAction())
		if e.GetReason() != "a test" || e.GetActor() == "" || e.GetRequestId() == "" || e.GetAt() == nil {
			t.Errorf("audit entry %v lacks its reason, actor, request ID or time", e)
		}
	}
	want := []string{"tenant.suspend", "key.rotate", "consumer.put", "key.create", "key.create", "tenant.create"}
	if !slices.Equal(actions, want) {
		t.Errorf("audit log: %v, want %v", actions, want)
	}
	for _, secret := range []string{in.keys["acme"], in.keys["acme new"], in.keys["platform"]} {
		parts := strings.Split(secret, "_")
		if strings.Contains(in.log.String(), parts[3]) {
			t.Error("a secret is in the log")
		}
	}
}

// The resend succeeds although its first send raised the version. A resent CreateKey
// fails, because its secret cannot be returned again.
func TestResentChangeIDIsAppliedOnce(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"admin": {"admin:tenant"}})
	withChangeID := func(version int64) *warifuv1.Change {
		c := changeAtVersion(version)
		c.ChangeId = uuid.New().String()
		return c
	}
	create := &warifuv1.CreateTenantRequest{Name: "once", Change: withChangeID(0)}
	put := &warifuv1.PutConsumerRequest{Name: "c", Change: withChangeID(0)}
	suspend := &warifuv1.SuspendTenantRequest{Name: "once", Change: withChangeID(1)}
	for n := range 2 {
		if _, err := in.platformAdmin("platform").CreateTenant(ctx, create); err != nil {
			t.Fatalf("create, send %d: %v", n, err)
		}
		if res, err := in.tenantAdmin("admin").PutConsumer(ctx, put); err != nil || res.GetConsumer().GetVersion() != 1 {
			t.Fatalf("put, send %d = %v, %v, want version 1", n, res, err)
		}
	}
	for n := range 2 {
		if res, err := in.platformAdmin("platform").SuspendTenant(ctx, suspend); err != nil || res.GetTenant().GetVersion() != 2 {
			t.Fatalf("suspend, send %d = %v, %v, want version 2", n, res, err)
		}
	}
	key := &warifuv1.CreateKeyRequest{Scopes: []string{"claim"}, Change: withChangeID(0)}
	if _, err := in.tenantAdmin("admin").CreateKey(ctx, key); err != nil {
		t.Fatal(err)
	}
	_, err := in.tenantAdmin("admin").CreateKey(ctx, key)
	mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
	keys, err := in.tenantAdmin("admin").ListKeys(ctx, &warifuv1.ListKeysRequest{})
	if err != nil || len(keys.GetKeys()) != 2 {
		t.Errorf("%d keys, want the administrator's and one: %v", len(keys.GetKeys()), err)
	}
	_, err = in.platformAdmin("platform").CreateTenant(ctx, &warifuv1.CreateTenantRequest{Name: "once", Change: changeAtVersion(0)})
	mustFailWith(t, err, warifuv1.Reason_REASON_ALREADY_EXISTS)
	_, err = in.platformAdmin("platform").ResumeTenant(ctx, &warifuv1.ResumeTenantRequest{Name: "once", Change: changeAtVersion(1)})
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)
}

func TestDryRunChangesNothing(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"admin": {"admin:tenant"}})
	p, a := in.platformAdmin("platform"), in.tenantAdmin("admin")
	if _, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "c", Change: changeAtVersion(0)}); err != nil {
		t.Fatal(err)
	}
	before, err := in.registryStore.Load(ctx, 0)
	if err != nil {
		t.Fatal(err)
	}
	dry := func(version int64) *warifuv1.Change {
		return &warifuv1.Change{Reason: "a look", DryRun: true, ExpectedVersion: version}
	}
	shorter := &warifuv1.ConsumerPolicy{RedeliveryWindow: durationpb.New(time.Hour)}
	put, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "c", Policy: shorter, Change: dry(1)})
	if err != nil || len(put.GetConsequence().GetNotes()) < 2 {
		t.Errorf("consequence of a shorter retention = %v, %v, want at least 2 notes", put.GetConsequence(), err)
	}
	for name, call := range map[string]func() error{
		"create tenant": func() error {
			_, err := p.CreateTenant(ctx, &warifuv1.CreateTenantRequest{Name: "new", Change: dry(0)})
			return err
		},
		"delete tenant": func() error {
			_, err := p.DeleteTenant(ctx, &warifuv1.DeleteTenantRequest{Name: "acme", ExpectedId: 4, Change: dry(1)})
			return err
		},
		"delete consumer": func() error {
			_, err := a.DeleteConsumer(ctx, &warifuv1.DeleteConsumerRequest{Name: "c", Change: dry(1)})
			return err
		},
		"create key": func() error {
			_, err := a.CreateKey(ctx, &warifuv1.CreateKeyRequest{Scopes: []string{"claim"}, Change: dry(0)})
			return err
		},
	} {
		if err := call(); err != nil {
			t.Errorf("dry run of %s = %v, want nil", name, err)
		}
	}
	_, err = p.DeleteTenant(ctx, &warifuv1.DeleteTenantRequest{Name: "acme", ExpectedId: 4, Change: dry(7)})
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)
	after, err := in.registryStore.Load(ctx, 0)
	if err != nil || after.Revision != before.Revision {
		t.Errorf("revision = %d, want it unchanged at %d: %v", after.Revision, before.Revision, err)
	}
}

func TestInvalidAdminRequestNamesItsField(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"admin": {"admin:tenant"}})
	a, p := in.tenantAdmin("admin"), in.platformAdmin("platform")
	for name, c := range map[string]struct {
		field string
		call  func() error
	}{
		"no reason": {"change.reason", func() error {
			_, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "c"})
			return err
		}},
		"no expected version": {"change.expected_version", func() error {
			_, err := a.DeleteConsumer(ctx, &warifuv1.DeleteConsumerRequest{Name: "c", Change: changeAtVersion(0)})
			return err
		}},
		"bad change ID": {"change.change_id", func() error {
			_, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "c", Change: &warifuv1.Change{Reason: "r", ChangeId: "x"}})
			return err
		}},
		"contradiction": {"policy", func() error {
			_, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "c", Change: changeAtVersion(0), Policy: &warifuv1.ConsumerPolicy{
				OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD, OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN,
			}})
			return err
		}},
		"retention below the window": {"policy", func() error {
			_, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "c", Change: changeAtVersion(0), Policy: &warifuv1.ConsumerPolicy{
				RedeliveryWindow: durationpb.New(2 * time.Hour), Retention: durationpb.New(time.Hour),
			}})
			return err
		}},
		"the platform's scope": {"scopes[0]", func() error {
			_, err := a.CreateKey(ctx, &warifuv1.CreateKeyRequest{Scopes: []string{"admin:platform"}, Change: changeAtVersion(0)})
			return err
		}},
		"no scope": {"scopes", func() error {
			_, err := a.CreateKey(ctx, &warifuv1.CreateKeyRequest{Change: changeAtVersion(0)})
			return err
		}},
		"a prefix for an administrator": {"consumer_prefix", func() error {
			_, err := a.CreateKey(ctx, &warifuv1.CreateKeyRequest{Scopes: []string{"admin:tenant"}, ConsumerPrefix: "x", Change: changeAtVersion(0)})
			return err
		}},
		"expired at once": {"expires_at", func() error {
			_, err := a.CreateKey(ctx, &warifuv1.CreateKeyRequest{Scopes: []string{"claim"}, ExpiresAt: timestamppb.New(in.clock.Now()), Change: changeAtVersion(0)})
			return err
		}},
		"tenant's name": {"name", func() error {
			_, err := p.CreateTenant(ctx, &warifuv1.CreateTenantRequest{Name: "a b", Change: changeAtVersion(0)})
			return err
		}},
		"page size": {"page_size", func() error {
			_, err := a.ListKeys(ctx, &warifuv1.ListKeysRequest{PageSize: 501})
			return err
		}},
		"no tenant named": {"tenant", func() error {
			_, err := in.tenantAdmin("platform").ListConsumers(ctx, &warifuv1.ListConsumersRequest{})
			return err
		}},
	} {
		err := c.call()
		if err == nil {
			t.Errorf("%s: the call succeeded, want an error", name)
			continue
		}
		if got := errorInfo(t, err); got.GetReason() != warifuv1.Reason_REASON_INVALID_FIELD || got.GetField() != c.field {
			t.Errorf("%s: %v, field %q, want %q", name, err, got.GetField(), c.field)
		}
	}
}

// Their records may have expired under the shorter retention.
func TestRaisedRetentionStillRefusesOlderEvents(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"acme": {"claim", "admin:tenant"}})
	put := func(version int64, window time.Duration) {
		t.Helper()
		_, err := in.tenantAdmin("acme").PutConsumer(ctx, &warifuv1.PutConsumerRequest{
			Name: "orders", Policy: &warifuv1.ConsumerPolicy{RedeliveryWindow: durationpb.New(window)}, Change: changeAtVersion(version),
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	claimOfAge := func(age time.Duration) warifuv1.Decision {
		t.Helper()
		m := claimRequest(uuid.New().String(), attemptA)
		m.EventTime = timestamppb.New(in.clock.Now().Add(-age))
		res, err := in.client("acme").Claim(ctx, m)
		if err != nil {
			t.Fatal(err)
		}
		return res.GetDecision()
	}
	put(0, time.Hour) // a retention of 2 h
	put(1, 12*time.Hour)
	if got := claimOfAge(3 * time.Hour); got != warifuv1.Decision_DECISION_TOO_OLD {
		t.Errorf("3-hour-old event just after the raise = %v, want TOO_OLD", got)
	}
	in.clock.Advance(6 * time.Hour)
	if got := claimOfAge(4 * time.Hour); got != warifuv1.Decision_DECISION_GRANTED {
		t.Errorf("4-hour-old event 6 h after the raise = %v, want GRANTED", got)
	}
	put(2, 48*time.Hour)
	if got := claimOfAge(7 * time.Hour); got != warifuv1.Decision_DECISION_TOO_OLD {
		t.Errorf("event from before the first raise, after the second = %v, want TOO_OLD", got)
	}
}

// The consumer may have run under the default retention of 48 h.
func TestNewConsumerRefusesEventsOlderThanTheDefaultRetention(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"acme": {"claim", "admin:tenant"}})
	_, err := in.tenantAdmin("acme").PutConsumer(ctx, &warifuv1.PutConsumerRequest{
		Name: "orders", Policy: &warifuv1.ConsumerPolicy{RedeliveryWindow: durationpb.New(30 * 24 * time.Hour)}, Change: changeAtVersion(0),
	})
	if err != nil {
		t.Fatal(err)
	}
	for age, want := range map[time.Duration]warifuv1.Decision{
		40 * time.Hour: warifuv1.Decision_DECISION_GRANTED, 50 * time.Hour: warifuv1.Decision_DECISION_TOO_OLD,
	} {
		m := claimRequest(uuid.New().String(), attemptA)
		m.EventTime = timestamppb.New(in.clock.Now().Add(-age))
		if res, err := in.client("acme").Claim(ctx, m); err != nil || res.GetDecision() != want {
			t.Errorf("event of age %v = %v, %v, want %v", age, res.GetDecision(), err, want)
		}
	}
}

// Keys stop working at once, and records are deleted later. The name can then be
// reused without any of the old data.
func TestDeletedTenantIsPurged(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	acme := in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}})
	for _, event := range []string{"a", "b", "c"} {
		if _, err := in.client("acme").Claim(ctx, claimRequest(event, attemptA)); err != nil {
			t.Fatal(err)
		}
	}
	// Notes are small named values in the registry. The first two are the tenant's own. The third
	// belongs to a tenant whose ID has the same prefix.
	own := registry.TenantNotes(claim.TenantID(acme.GetId()))
	for _, name := range []string{own + "assigned/a", own + "other", registry.TenantNotes(claim.TenantID(acme.GetId())*10) + "a", "else"} {
		if err := in.registryStore.PutNote(ctx, name, []byte("{}"), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	res, err := in.platformAdmin("platform").DeleteTenant(ctx, &warifuv1.DeleteTenantRequest{Name: "acme", ExpectedId: acme.GetId(), Change: changeAtVersion(1)})
	if err != nil || res.GetTenant().GetState() != warifuv1.TenantState_TENANT_STATE_DELETING {
		t.Fatalf("DeleteTenant = %v, %v, want DELETING", res, err)
	}
	_, err = in.client("acme").Lookup(ctx, &warifuv1.LookupRequest{Consumer: "orders", EventId: "a"})
	mustFailWith(t, err, warifuv1.Reason_REASON_UNAUTHENTICATED)
	_, err = in.platformAdmin("platform").CreateTenant(ctx, &warifuv1.CreateTenantRequest{Name: "acme", Change: changeAtVersion(0)})
	mustFailWith(t, err, warifuv1.Reason_REASON_ALREADY_EXISTS)

	in.clock.Advance(2 * time.Minute)
	in.awaitPurge()
	again := in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}})
	if again.GetId() == acme.GetId() {
		t.Error("the deleted tenant's ID was reused")
	}
	claimed, err := in.client("acme").Claim(ctx, claimRequest("a", attemptB))
	if err != nil || claimed.GetDecision() != warifuv1.Decision_DECISION_GRANTED {
		t.Errorf("claim of the new tenant = %v, %v, want a grant", claimed, err)
	}
	for prefix, want := range map[string]int{own: 0, "tenant/": 1, "else": 1} {
		if left, err := in.registryStore.Notes(ctx, prefix); err != nil || len(left.Notes) != want {
			t.Errorf("notes under %s = %v, %v, want %d", prefix, left, err, want)
		}
	}
	if left := in.recordsOf(acme.GetId()); left != 0 {
		t.Errorf("%d records are left, want 0", left)
	}
}

// awaitPurge steps the background job until it has deleted the tenant's 3 records.
func (in *installation) awaitPurge() {
	in.t.Helper()
	for {
		<-in.paused
		jobs, err := in.platformAdmin("platform").ListJobs(in.t.Context(), &warifuv1.ListJobsRequest{})
		if err != nil || len(jobs.GetJobs()) != 1 {
			in.t.Fatalf("jobs = %v, %v, want one", jobs, err)
		}
		j := jobs.GetJobs()[0]
		if j.GetState() == warifuv1.JobState_JOB_STATE_FAILED {
			in.t.Fatalf("the job failed: %v", j)
		}
		if j.GetState() == warifuv1.JobState_JOB_STATE_DONE {
			if j.GetDone() != 3 {
				in.t.Errorf("%d records were deleted, want 3: %v", j.GetDone(), j)
			}
			return
		}
	}
}

// Under HOLD, the four claims are in doubt once their leases expire. An action needs the expected
// fence and state. A resend is audited only once.
func TestOperatorCanCompleteRetryAndForgetClaims(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}, "resolver": {"resolve", "read"}, "admin": {"admin:tenant"}})
	_, err := in.tenantAdmin("admin").PutConsumer(ctx, &warifuv1.PutConsumerRequest{
		Name: "orders", Policy: &warifuv1.ConsumerPolicy{OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD}, Change: changeAtVersion(0),
	})
	if err != nil {
		t.Fatal(err)
	}
	fence := map[string]int64{}
	for _, event := range []string{"a", "b", "c", "d"} {
		res, err := in.client("acme").Claim(ctx, claimRequest(event, attemptA))
		if err != nil {
			t.Fatal(err)
		}
		fence[event] = res.GetGrant().GetFence()
	}
	in.clock.Advance(time.Hour)
	decide := in.adminClient("resolver")
	resolve := func(event string, fence int64, state warifuv1.State, how warifuv1.Resolution, c *warifuv1.Completion) (*warifuv1.ResolveClaimResponse, error) {
		return decide.ResolveClaim(ctx, &warifuv1.ResolveClaimRequest{
			Consumer: "orders", EventId: event, ExpectedFence: fence, ExpectedState: state, Resolution: how, Completion: c, Reason: "looked it up",
		})
	}
	const doubt = warifuv1.State_STATE_IN_DOUBT
	_, err = resolve("a", fence["a"]+1, doubt, warifuv1.Resolution_RESOLUTION_RETRY, nil)
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)
	_, err = resolve("nothing", 1, doubt, warifuv1.Resolution_RESOLUTION_RETRY, nil)
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)
	for range 2 { // the second is a resend
		done, err := resolve("a", fence["a"], doubt, warifuv1.Resolution_RESOLUTION_COMPLETE, succeeded("by hand"))
		if err != nil || done.GetRecord().GetState() != warifuv1.State_STATE_COMPLETED {
			t.Fatalf("resolve = %v, %v, want COMPLETED", done, err)
		}
	}
	dup, err := in.client("acme").Claim(ctx, claimRequest("a", attemptB))
	if err != nil || string(dup.GetResult().GetResult()) != "by hand" {
		t.Errorf("claim after the resolution = %v, %v, want the operator's result", dup, err)
	}
	// Bulk actions apply to b, c and d, which are still in doubt.
	bulk := &warifuv1.ResolveClaimsRequest{
		Consumer: "orders", States: []warifuv1.State{doubt}, Action: warifuv1.BulkAction_BULK_ACTION_RETRY, Reason: "all again", DryRun: true,
	}
	seen, err := decide.ResolveClaims(ctx, bulk)
	if err != nil || seen.GetMatched() != 3 || seen.GetChanged() != 0 {
		t.Fatalf("dry run = %v, %v, want 3 matched and none changed", seen, err)
	}
	for matched, wanted := range map[uint32]*warifuv1.ResolveClaimsRequest{3: {AttemptsMin: 1}, 0: {AttemptsMin: 2}} {
		narrow := proto.CloneOf(bulk)
		proto.Merge(narrow, wanted)
		if seen, err := decide.ResolveClaims(ctx, narrow); err != nil || seen.GetMatched() != matched {
			t.Errorf("filter %v = %v, %v, want %d matched", wanted, seen, err, matched)
		}
	}
	done := &warifuv1.ResolveClaimsRequest{
		Consumer: "orders", States: []warifuv1.State{warifuv1.State_STATE_COMPLETED}, Action: warifuv1.BulkAction_BULK_ACTION_FORGET, Reason: "r", DryRun: true,
	}
	for outcome, matched := range map[warifuv1.Outcome]uint32{warifuv1.Outcome_OUTCOME_SUCCEEDED: 1, warifuv1.Outcome_OUTCOME_REJECTED: 0} {
		done.Outcomes = []warifuv1.Outcome{outcome}
		if seen, err := decide.ResolveClaims(ctx, done); err != nil || seen.GetMatched() != matched {
			t.Errorf("filter %v = %v, %v, want %d matched", outcome, seen, err, matched)
		}
	}
	bulk.DryRun = false
	if done, err := decide.ResolveClaims(ctx, bulk); err != nil || done.GetChanged() != 3 {
		t.Fatalf("bulk retry = %v, %v, want 3 changed", done, err)
	}
	if again, err := in.client("acme").Claim(ctx, claimRequest("b", attemptB)); err != nil || again.GetGrant() == nil {
		t.Errorf("claim after the retry = %v, %v, want a grant", again, err)
	}
	forgot, err := decide.ForgetClaim(ctx, &warifuv1.ForgetClaimRequest{
		Consumer: "orders", EventId: "a", ExpectedFence: fence["a"], ExpectedState: warifuv1.State_STATE_COMPLETED, Reason: "wrong",
	})
	if err != nil || forgot.GetRecord().GetState() != warifuv1.State_STATE_FORGOTTEN {
		t.Fatalf("ForgetClaim = %v, %v, want FORGOTTEN", forgot, err)
	}
	log, err := in.tenantAdmin("admin").ListAudit(ctx, &warifuv1.ListAuditRequest{})
	if err != nil {
		t.Fatal(err)
	}
	counts := map[string]int{}
	for _, e := range log.GetEntries() {
		counts[e.GetAction()]++
	}
	if counts["claim.complete"] != 1 || counts["claim.retry"] != 3 || counts["claim.forget"] != 1 {
		t.Errorf("audit actions = %v, want 1 complete, 3 retries and 1 forget", counts)
	}
	_, err = in.adminClient("acme").ForgetClaim(ctx, &warifuv1.ForgetClaimRequest{Consumer: "orders", EventId: "a", Reason: "r"})
	mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
}

func TestPrefixKeyCannotAccessOtherConsumers(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"admin": {"admin:tenant"}})
	made, err := in.tenantAdmin("admin").CreateKey(ctx, &warifuv1.CreateKeyRequest{Scopes: []string{"claim", "read"}, ConsumerPrefix: "billing/", Change: changeAtVersion(0)})
	if err != nil {
		t.Fatal(err)
	}
	in.keys["billing"] = made.GetSecret()
	if _, err := in.client("billing").Claim(ctx, &warifuv1.ClaimRequest{Consumer: "billing/invoices", EventId: "e", AttemptId: attemptA}); err != nil {
		t.Errorf("its own consumer: %v", err)
	}
	_, err = in.client("billing").Claim(ctx, claimRequest("e", attemptA))
	mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
	_, err = in.client("billing").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "orders"})
	mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
	for _, consumer := range []string{"", "orders"} {
		_, err = in.adminClient("billing").ListClaims(ctx, &warifuv1.ListClaimsRequest{Consumer: consumer})
		mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	}
	if _, err := in.adminClient("billing").ListClaims(ctx, &warifuv1.ListClaimsRequest{Consumer: "billing/invoices"}); err != nil {
		t.Errorf("listing its own consumer: %v", err)
	}
}

func TestPageTokenWorksOnlyForItsListFilterAndTenant(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"acme": {"admin:tenant"}})
	in.createTenant("globex", map[string][]string{"globex": {"admin:tenant"}})
	for _, name := range []string{"a1", "a2", "a3", "b1"} {
		if _, err := in.tenantAdmin("acme").PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: name, Change: changeAtVersion(0)}); err != nil {
			t.Fatal(err)
		}
	}
	var names []string
	var tokens []string
	m := &warifuv1.ListConsumersRequest{PageSize: 2, Prefix: "a"}
	for {
		page, err := in.tenantAdmin("acme").ListConsumers(ctx, m)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range page.GetConsumers() {
			names = append(names, c.GetName())
		}
		if m.PageToken = page.GetNextPageToken(); m.PageToken == "" {
			break
		}
		tokens = append(tokens, m.GetPageToken())
	}
	if !slices.Equal(names, []string{"a1", "a2", "a3"}) || len(tokens) != 1 {
		t.Fatalf("got %v in %d pages, want a1, a2 and a3 in 2", names, len(tokens)+1)
	}
	for name, call := range map[string]func() error{
		"another tenant": func() error {
			_, err := in.tenantAdmin("globex").ListConsumers(ctx, &warifuv1.ListConsumersRequest{PageSize: 2, Prefix: "a", PageToken: tokens[0]})
			return err
		},
		"another filter": func() error {
			_, err := in.tenantAdmin("acme").ListConsumers(ctx, &warifuv1.ListConsumersRequest{PageSize: 2, PageToken: tokens[0]})
			return err
		},
		"another list": func() error {
			_, err := in.tenantAdmin("acme").ListKeys(ctx, &warifuv1.ListKeysRequest{PageToken: tokens[0]})
			return err
		},
	} {
		if err := call(); err == nil || errorInfo(t, err).GetReason() != warifuv1.Reason_REASON_INVALID_PAGE_TOKEN {
			t.Errorf("%s: %v, want INVALID_PAGE_TOKEN", name, err)
		}
	}
	tenants, err := in.platformAdmin("platform").ListTenants(ctx, &warifuv1.ListTenantsRequest{PageSize: 1})
	if err != nil || len(tenants.GetTenants()) != 1 || tenants.GetNextPageToken() == "" {
		t.Fatalf("first page = %v, %v, want one tenant and a token", tenants, err)
	}
	tenants, err = in.platformAdmin("platform").ListTenants(ctx, &warifuv1.ListTenantsRequest{PageSize: 1, PageToken: tenants.GetNextPageToken()})
	if err != nil || len(tenants.GetTenants()) != 1 || tenants.GetTenants()[0].GetName() != "globex" || tenants.GetNextPageToken() != "" {
		t.Fatalf("second page = %v, %v, want globex and no token", tenants, err)
	}
}

// recordsOf counts a tenant's stored records.
func (in *installation) recordsOf(id int64) int {
	in.t.Helper()
	n := 0
	err := in.store.Scan(in.t.Context(), func(k claim.Key) error {
		if int64(k.Tenant) == id {
			n++
		}
		return nil
	})
	if err != nil {
		in.t.Fatal(err)
	}
	return n
}

// A tenant that was removed from the configuration may have left records. A new
// tenant with its ID could read them.
func TestTenantIDWithLeftoverRecordsIsSkipped(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	left := claim.Request{Key: claim.Key{Tenant: 4, Consumer: "orders", EventID: "e"}, Attempt: claim.AttemptID{1}, Lease: time.Minute, InsertBefore: claim.Never}
	if _, err := in.store.InsertOrGet(ctx, []claim.Request{left}); err != nil {
		t.Fatal(err)
	}
	made := in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}})
	if made.GetId() != 5 {
		t.Errorf("the new tenant's ID = %d, want 5", made.GetId())
	}
	res, err := in.client("acme").Lookup(ctx, &warifuv1.LookupRequest{Consumer: "orders", EventId: "e"})
	if err != nil || res.GetRecord().GetState() != warifuv1.State_STATE_ABSENT {
		t.Errorf("Lookup = %v, %v, want ABSENT", res, err)
	}
}

// The consumer gets the default policy, but still refuses events whose records may
// have expired under its earlier, shorter retention.
func TestDeletedConsumerStillRefusesEventsItMayHaveLost(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"acme": {"claim", "admin:tenant"}})
	a := in.tenantAdmin("acme")
	_, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{
		Name: "orders", Policy: &warifuv1.ConsumerPolicy{RedeliveryWindow: durationpb.New(time.Hour)}, Change: changeAtVersion(0),
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.DeleteConsumer(ctx, &warifuv1.DeleteConsumerRequest{Name: "orders", Change: changeAtVersion(1)}); err != nil {
		t.Fatal(err)
	}
	_, err = a.GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: "orders"})
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)
	list, err := a.ListConsumers(ctx, &warifuv1.ListConsumersRequest{})
	if err != nil || len(list.GetConsumers()) != 0 {
		t.Errorf("consumers = %v, %v, want none", list, err)
	}
	policy, err := in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "orders"})
	if err != nil || policy.GetDeclared() || policy.GetPolicy().GetRetention().AsDuration() != 48*time.Hour {
		t.Errorf("policy = %v, %v, want undeclared with the default retention", policy, err)
	}
	m := claimRequest("e", attemptA)
	m.EventTime = timestamppb.New(in.clock.Now().Add(-10 * time.Hour))
	if res, err := in.client("acme").Claim(ctx, m); err != nil || res.GetDecision() != warifuv1.Decision_DECISION_TOO_OLD {
		t.Errorf("event older than the earlier retention = %v, %v, want TOO_OLD", res.GetDecision(), err)
	}
}

func TestTenantAdminScopeCannotManagePlatformKeys(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", nil)
	in.keys["for tenants"] = in.platformKey("admin:tenant")
	a := in.tenantAdmin("for tenants")
	if _, err := a.ListConsumers(ctx, &warifuv1.ListConsumersRequest{Tenant: "acme"}); err != nil {
		t.Errorf("ListConsumers for a named tenant = %v, want nil", err)
	}
	for name, call := range map[string]func() error{
		"create": func() error {
			_, err := a.CreateKey(ctx, &warifuv1.CreateKeyRequest{Scopes: []string{"admin:platform"}, Change: changeAtVersion(0)})
			return err
		},
		"list keys": func() error { _, err := a.ListKeys(ctx, &warifuv1.ListKeysRequest{}); return err },
		"rotate": func() error {
			_, err := a.RotateKey(ctx, &warifuv1.RotateKeyRequest{Id: strings.Split(in.keys["platform"], "_")[2], Change: changeAtVersion(0)})
			return err
		},
		"audit": func() error { _, err := a.ListAudit(ctx, &warifuv1.ListAuditRequest{}); return err },
	} {
		if err := call(); err == nil || errorInfo(t, err).GetField() != "tenant" {
			t.Errorf("%s: %v, want an error that requires a tenant", name, err)
		}
	}
}

// A different call with the same change ID is a different change.
func TestChangeIDDeduplicatesOnlyTheSameCall(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("a", nil)
	in.createTenant("b", nil)
	c := changeAtVersion(1)
	c.ChangeId = uuid.New().String()
	for _, name := range []string{"a", "b"} {
		res, err := in.platformAdmin("platform").SuspendTenant(ctx, &warifuv1.SuspendTenantRequest{Name: name, Change: c})
		if err != nil || res.GetTenant().GetState() != warifuv1.TenantState_TENANT_STATE_SUSPENDED {
			t.Errorf("suspend %s = %v, %v, want SUSPENDED", name, res, err)
		}
	}
	_, err := in.platformAdmin("platform").UpdateTenant(ctx, &warifuv1.UpdateTenantRequest{Name: "gone", NewName: "b", Change: changeAtVersion(2)})
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)
	rename := &warifuv1.UpdateTenantRequest{Name: "a", NewName: "c", Change: &warifuv1.Change{Reason: "r", ChangeId: uuid.New().String(), ExpectedVersion: 2}}
	for range 2 {
		if res, err := in.platformAdmin("platform").UpdateTenant(ctx, rename); err != nil || res.GetTenant().GetVersion() != 3 {
			t.Errorf("rename = %v, %v, want version 3 after both sends", res, err)
		}
	}
}

func TestWaitingClaimFailsIfItsTenantIsSuspended(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"acme": {"claim"}})
	first, err := in.client("acme").Claim(ctx, claimRequest("e", attemptA))
	if err != nil {
		t.Fatal(err)
	}
	waiting := claimRequest("e", attemptB)
	waiting.Wait = durationpb.New(20 * time.Second)
	answer := make(chan error, 1)
	go func() {
		res, err := in.client("acme").Claim(ctx, waiting)
		if err == nil {
			err = fmt.Errorf("got the decision %v", res.GetDecision())
		}
		answer <- err
	}()
	poll.Eventually(t, "the claim to wait", func() bool { return strings.Contains(in.metricsText(), "\nwarifu_waiters 1\n") })
	if _, err := in.platformAdmin("platform").SuspendTenant(ctx, &warifuv1.SuspendTenantRequest{Name: "acme", Change: changeAtVersion(1)}); err != nil {
		t.Fatal(err)
	}
	_, err = in.client("acme").Release(ctx, &warifuv1.ReleaseRequest{Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: first.GetGrant().GetFence()})
	if err != nil {
		t.Fatal(err)
	}
	mustFailWith(t, <-answer, warifuv1.Reason_REASON_TENANT_SUSPENDED)
}

func (in *installation) metricsText() string {
	w := httptest.NewRecorder()
	in.server.MetricsHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	return w.Body.String()
}
