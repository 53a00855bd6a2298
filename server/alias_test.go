package server_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

// aliasFixture is an installation whose tenant "acme" has the consumer "old". Its policy is
// HOLD, unlike the default. Renaming a consumer adds an alias, and the old name keeps working.
type aliasFixture struct{ *installation }

func newAliasFixture(t *testing.T, opts ...option) aliasFixture {
	t.Helper()
	r := aliasFixture{newInstallation(t, opts...)}
	r.createTenant("acme", map[string][]string{"acme": {"claim", "read", "resolve", "admin:tenant"}})
	_, err := r.tenantAdmin("acme").PutConsumer(t.Context(), &warifuv1.PutConsumerRequest{
		Name: "old", Policy: &warifuv1.ConsumerPolicy{OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD}, Change: changeAtVersion(0),
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r aliasFixture) aliases() warifuv1connect.AliasServiceClient {
	return warifuv1connect.NewAliasServiceClient(r.connectClient("acme"))
}

func (r aliasFixture) rename(consumer, alias string) error {
	_, err := r.aliases().AddAlias(r.t.Context(), &warifuv1.AddAliasRequest{Consumer: consumer, Alias: alias, Change: changeAtVersion(0)})
	return err
}

func (r aliasFixture) mustRename(consumer, alias string) {
	r.t.Helper()
	if err := r.rename(consumer, alias); err != nil {
		r.t.Fatal(err)
	}
}

func (r aliasFixture) claim(key, consumer, event string, want warifuv1.Decision) *warifuv1.Grant {
	r.t.Helper()
	res, err := r.client(key).Claim(r.t.Context(), &warifuv1.ClaimRequest{Consumer: consumer, EventId: event, AttemptId: uuid.New().String()})
	if err != nil || res.GetDecision() != want || res.GetConsumer() != consumer {
		r.t.Fatalf("claim of %s/%s: got %v, %v; want %v", consumer, event, res, err, want)
	}
	return res.GetGrant()
}

func (r aliasFixture) completeAs(consumer, event string, g *warifuv1.Grant) {
	r.t.Helper()
	res, err := r.client("acme").BatchComplete(r.t.Context(), &warifuv1.BatchCompleteRequest{Items: []*warifuv1.CompleteRequest{
		{Consumer: consumer, EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Completion: succeeded("done")},
	}})
	if err != nil {
		r.t.Fatal(err)
	}
	if got := res.GetResults()[0].GetComplete(); got.GetStatus() != warifuv1.Status_STATUS_OK || got.GetConsumer() != consumer {
		r.t.Fatalf("completion of %s/%s = %v, want OK under the same name", consumer, event, res)
	}
}

const (
	decisionGranted    = warifuv1.Decision_DECISION_GRANTED
	decisionDuplicate  = warifuv1.Decision_DECISION_DUPLICATE
	decisionInProgress = warifuv1.Decision_DECISION_IN_PROGRESS
)

func TestOldAndNewNamesShareRecords(t *testing.T) {
	t.Parallel()
	r, ctx := newAliasFixture(t), t.Context()
	r.completeAs("old", "before", r.claim("acme", "old", "before", decisionGranted))
	running := r.claim("acme", "old", "during", decisionGranted)
	r.mustRename("old", "new")
	r.mustRename("old", "new") // a repeat is accepted
	r.mustRename("new", "newer")

	r.claim("acme", "new", "before", decisionDuplicate)
	r.claim("acme", "newer", "during", decisionInProgress)
	r.completeAs("old", "during", running)
	r.completeAs("new", "after", r.claim("acme", "new", "after", decisionGranted))
	r.claim("acme", "old", "after", decisionDuplicate)

	batch, err := r.client("acme").BatchClaim(ctx, &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
		{Consumer: "new", EventId: "batch", AttemptId: attemptA}, {Consumer: "old", EventId: "batch", AttemptId: attemptB},
	}})
	if err != nil || batch.GetResults()[1].GetClaim().GetDecision() != decisionInProgress {
		t.Errorf("batch with both names = %v, %v, want the second item IN_PROGRESS", batch, err)
	}
	policy, err := r.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "new"})
	if err != nil || policy.GetConsumer() != "new" || policy.GetPolicy().GetOnLeaseLoss() != warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD {
		t.Errorf("the alias's policy = %v, %v, want HOLD under the name new", policy, err)
	}
	found, err := r.client("acme").Lookup(ctx, &warifuv1.LookupRequest{Consumer: "new", EventId: "before"})
	if err != nil || found.GetRecord().GetConsumer() != "new" || found.GetRecord().GetState() != warifuv1.State_STATE_COMPLETED {
		t.Errorf("lookup by alias = %v, %v, want COMPLETED under the name new", found, err)
	}
	for _, key := range []string{"acme", "platform"} {
		list, err := r.adminClient(key).ListClaims(ctx, &warifuv1.ListClaimsRequest{Tenant: "acme", Consumer: "newer"})
		if err != nil || len(list.GetClaims()) != 4 || list.GetClaims()[0].GetConsumer() != "old" { // before, during, after and batch
			t.Errorf("list by alias with the key %s = %v, %v, want 4 claims of old", key, list, err)
		}
	}
	all, err := r.tenantAdmin("acme").ListConsumers(ctx, &warifuv1.ListConsumersRequest{})
	if err != nil || len(all.GetConsumers()) != 1 || !slices.Equal(all.GetConsumers()[0].GetAliases(), []string{"new", "newer"}) {
		t.Errorf("consumers = %v, %v, want one, with the aliases new and newer", all, err)
	}
}

func TestUnsafeRenamesAreRefused(t *testing.T) {
	t.Parallel()
	r, ctx := newAliasFixture(t), t.Context()
	r.claim("acme", "undeclared", "e", decisionGranted)
	mustFailWith(t, r.rename("mistyped", "new"), warifuv1.Reason_REASON_NOT_FOUND)
	mustFailWith(t, r.rename("old", "undeclared"), warifuv1.Reason_REASON_ALREADY_EXISTS)
	mustFailWith(t, r.rename("undeclared", "old"), warifuv1.Reason_REASON_ALREADY_EXISTS)
	mustFailWith(t, r.rename("old", "old"), warifuv1.Reason_REASON_INVALID_FIELD)

	// A rename cannot wait for the claims of a 0.2.0 server.
	heartbeat := fmt.Appendf(nil, `{"name":"released","features":%d}`, presence.Current()&^presence.RenameLocks)
	if err := r.registryStore.PutNote(ctx, "server/released", heartbeat, presence.ForgottenAfter); err != nil {
		t.Fatal(err)
	}
	mustFailWith(t, r.rename("old", "new"), warifuv1.Reason_REASON_PRECONDITION)
	if err := r.registryStore.DropNote(ctx, "server/released"); err != nil {
		t.Fatal(err)
	}

	// An alias cannot be taken or declared, and neither name can be deleted.
	r.mustRename("old", "new")
	mustFailWith(t, r.rename("undeclared", "new"), warifuv1.Reason_REASON_ALREADY_EXISTS)
	_, err := r.tenantAdmin("acme").PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "new", Change: changeAtVersion(0)})
	mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
	for _, name := range []string{"old", "new"} {
		_, err = r.tenantAdmin("acme").DeleteConsumer(ctx, &warifuv1.DeleteConsumerRequest{Name: name, Change: changeAtVersion(2)})
		mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
	}
	// An undeclared consumer that has records can be renamed.
	r.mustRename("undeclared", "other")
	r.claim("acme", "other", "e", decisionInProgress)
}

func TestRemovedAliasRepeatsNoEvent(t *testing.T) {
	t.Parallel()
	r := newAliasFixture(t)
	r.mustRename("old", "new")
	running := r.claim("acme", "new", "e", decisionGranted)
	remove := &warifuv1.RemoveAliasRequest{Alias: "new", Change: &warifuv1.Change{Reason: "r", ChangeId: uuid.New().String()}}
	for range 2 { // the second is a resend with the same change ID
		if _, err := r.aliases().RemoveAlias(t.Context(), remove); err != nil {
			t.Fatal(err)
		}
	}
	_, err := r.aliases().RemoveAlias(t.Context(), &warifuv1.RemoveAliasRequest{Alias: "new", Change: changeAtVersion(0)})
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)
	_, err = r.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "new", EventId: "e", AttemptId: attemptA})
	mustFailWith(t, err, warifuv1.Reason_REASON_UNKNOWN_CONSUMER)

	// Work that began under the alias still reaches the consumer's records.
	r.completeAs("new", "e", running)
	r.claim("acme", "old", "e", decisionDuplicate)
	run := unprotectedRun("unprotected", attemptB, func(m *warifuv1.ReconcileItem) { m.Consumer = "new" })
	if _, err := r.client("acme").Reconcile(t.Context(), &warifuv1.ReconcileRequest{Items: []*warifuv1.ReconcileItem{run}}); err != nil {
		t.Fatal(err)
	}
	r.claim("acme", "old", "unprotected", decisionDuplicate)
}

func (r aliasFixture) mustRemoveAlias(alias string) {
	r.t.Helper()
	if _, err := r.aliases().RemoveAlias(r.t.Context(), &warifuv1.RemoveAliasRequest{Alias: alias, Change: changeAtVersion(0)}); err != nil {
		r.t.Fatal(err)
	}
}

func TestRemovedAliasCanBeAddedAgainOrDeclared(t *testing.T) {
	t.Parallel()
	r := newAliasFixture(t)
	r.claim("acme", "old", "e", decisionGranted)
	r.mustRename("old", "new")
	r.mustRemoveAlias("new")
	r.mustRename("old", "new")
	r.claim("acme", "new", "e", decisionInProgress)

	r.mustRemoveAlias("new")
	if _, err := r.tenantAdmin("acme").PutConsumer(t.Context(), &warifuv1.PutConsumerRequest{Name: "new", Change: changeAtVersion(0)}); err != nil {
		t.Fatal(err)
	}
	r.claim("acme", "new", "e", decisionGranted)
}

func TestRemovedAliasGivesAPrefixKeyNoAccess(t *testing.T) {
	t.Parallel()
	r, ctx := newAliasFixture(t), t.Context()
	r.mustRename("old", "team/new")
	key, err := r.tenantAdmin("acme").CreateKey(ctx, &warifuv1.CreateKeyRequest{Scopes: []string{"claim"}, ConsumerPrefix: "team/", Change: changeAtVersion(0)})
	if err != nil {
		t.Fatal(err)
	}
	r.keys["team"] = key.GetSecret()
	g := r.claim("team", "team/new", "e", decisionGranted)
	r.mustRemoveAlias("team/new")
	_, err = r.client("team").Complete(ctx, &warifuv1.CompleteRequest{
		Consumer: "team/new", EventId: "e", AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Completion: succeeded("done"),
	})
	mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
}

func TestPrefixKeyReachesAConsumerByAnyName(t *testing.T) {
	t.Parallel()
	index := &struct{ storage.ConsumerIndex }{}
	r, ctx := newAliasFixture(t, func(c *server.Config) { c.Platform.Consumers = index }), t.Context()
	index.ConsumerIndex = r.model
	r.claim("acme", "old", "e", decisionGranted)
	r.claim("acme", "private", "e", decisionGranted)
	r.claim("acme", "team/other", "e", decisionGranted)
	r.mustRename("old", "team/new")
	key, err := r.tenantAdmin("acme").CreateKey(ctx, &warifuv1.CreateKeyRequest{Scopes: []string{"claim", "read"}, ConsumerPrefix: "team/", Change: changeAtVersion(0)})
	if err != nil {
		t.Fatal(err)
	}
	r.keys["team"] = key.GetSecret()
	r.claim("team", "team/new", "e", decisionInProgress)

	var listed, explained []string
	for token := ""; ; {
		page, err := r.adminClient("team").ListClaims(ctx, &warifuv1.ListClaimsRequest{PageSize: 1, PageToken: token})
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range page.GetClaims() {
			listed = append(listed, c.GetConsumer())
		}
		if token = page.GetNextPageToken(); token == "" {
			break
		}
	}
	history, err := warifuv1connect.NewHistoryServiceClient(r.connectClient("team")).ExplainEvent(ctx, &warifuv1.ExplainEventRequest{EventId: "e"})
	for _, h := range history.GetHistories() {
		explained = append(explained, h.GetConsumer())
	}
	if want := []string{"old", "team/other"}; !slices.Equal(listed, want) || !slices.Equal(explained, want) {
		t.Errorf("listed %v and explained %v (%v), want %v", listed, explained, err, want)
	}
}

// laggingRegistry fails every load of tenants and consumers while it has an error.
type laggingRegistry struct {
	registry.Registry
	fault sharedError
}

func (l *laggingRegistry) Load(ctx context.Context, since registry.Revision) (registry.Changes, error) {
	if err := l.fault.get(); err != nil {
		return registry.Changes{}, err
	}
	return l.Registry.Load(ctx, since)
}

// A server that has not loaded an alias must not treat it as a new consumer.
func TestLaggingServerDoesNotRepeatARenamedConsumersEvents(t *testing.T) {
	t.Parallel()
	rows := &laggingRegistry{}
	var syncer *tenant.Syncer
	r := newAliasFixture(t, func(c *server.Config) {
		rows.Registry = c.Platform.Registry
		syncer = orPanic(tenant.NewSyncer(tenant.SyncConfig{
			Registry: rows, Directory: c.Directory, Configured: c.Directory.Table(), Clock: c.Clock, Interval: tenant.IntervalMax,
		}))
		c.Synced, c.Platform.Refresh = syncer, syncer.Refresh
		var running sync.WaitGroup
		running.Go(func() { _ = syncer.Run(t.Context()) })
		t.Cleanup(running.Wait)
		poll.Eventually(t, "the first load", func() bool { return syncer.Ready() == nil })
	})
	grant := r.claim("acme", "old", "e", decisionGranted)
	r.claim("acme", "undeclared", "e", decisionGranted)

	// An idle worker may already run under the new name.
	if _, err := r.client("acme").GetPolicy(t.Context(), &warifuv1.GetPolicyRequest{Consumer: "new"}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.client("acme").Lookup(t.Context(), &warifuv1.LookupRequest{Consumer: "new", EventId: "e"}); err != nil {
		t.Fatal(err)
	}

	rows.fault.set(storage.ErrUnavailable)
	r.mustRename("old", "new")
	_, err := r.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "new", EventId: "e", AttemptId: attemptA})
	mustFailWith(t, err, warifuv1.Reason_REASON_STORE_UNAVAILABLE)
	r.claim("acme", "undeclared", "e", decisionInProgress)

	rows.fault.set(nil)
	if err := syncer.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.claim("acme", "new", "e", decisionInProgress)

	// Another server adds this alias.
	_, err = r.registryStore.Apply(t.Context(), registry.Change{
		ID: registry.NewID(), Audit: []registry.AuditEntry{{Actor: "test", Action: "alias.add"}},
		Consumers: []registry.Write[registry.Consumer]{registry.Put(registry.Consumer{Tenant: 4, Name: "newer", AliasOf: "old"})},
	})
	if err != nil {
		t.Fatal(err)
	}
	r.completeAs("newer", "e", grant)
	r.claim("acme", "new", "e", decisionDuplicate)
}

// namesWithRecords refuses every alias, as a store does if a first claim has just won the race.
type namesWithRecords struct{ registry.Registry }

func (r namesWithRecords) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	if slices.ContainsFunc(c.Consumers, func(w registry.Write[registry.Consumer]) bool { return w.Row.AliasOf != "" }) {
		return registry.Applied{}, registry.ErrHasRecords
	}
	return r.Registry.Apply(ctx, c)
}

func TestRenameThatLosesToAFirstClaimIsRefused(t *testing.T) {
	t.Parallel()
	r := newAliasFixture(t, func(c *server.Config) { c.Platform.Registry = namesWithRecords{c.Platform.Registry} })
	mustFailWith(t, r.rename("old", "new"), warifuv1.Reason_REASON_ALREADY_EXISTS)
}
