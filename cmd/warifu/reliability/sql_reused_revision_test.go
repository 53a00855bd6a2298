package reliability_test

import (
	"context"
	"testing"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// The registry is the part of the database that holds tenants, API keys and the restore mark. A server
// reloads it when its revision number changes. A failover that loses commits rolls that number back, so
// later changes can reach the same number with different contents.

// failOverDuringPause loses registry changes that the second server has cached, while that server is
// paused. It calls onNewPrimary, and resumes the server when the registry is back at the cached revision.
func (r *replicatedInstallation) failOverDuringPause(duringLag, onNewPrimary func(*operator)) {
	// The new primary makes fewer changes than this by itself and in onNewPrimary.
	const lostChanges = 12
	admin, paused := r.operatorAt(r.servers[0]), r.servers[1]
	r.startLag()
	duringLag(admin)
	var newest string
	for range lostChanges {
		newest = admin.changeRegistry()
	}
	awaitGrants([]*tenantClient{paused.clientWithKey(newKeyRef(newest))})
	// A server saves its usage counters every five seconds, which raises the revision. Such a save right
	// after the pause would make it reload, and hide the bug. So wait until it has nothing left to save:
	// seven of its cache loads, one a second, outlast that interval.
	const settlingLoads = 7
	loads := sumMetric(directoryLoadsMetric, paused)
	var cached int64
	poll.Eventually(r.t, "the server's cache to settle", func() bool {
		cached = int64(sumMetric("warifu_directory_revision", paused))
		return sumMetric(directoryLoadsMetric, paused) >= loads+settlingLoads && cached == r.revision()
	})
	paused.pause()
	r.promote()
	admin.awaitOpenMark()
	onNewPrimary(admin)
	for r.revision() < cached {
		admin.changeRegistry()
	}
	paused.resume()
}

const directoryLoadsMetric = "warifu_directory_loads_total"

// The restore mark refuses events that the failover may have lost, as RESTORED.
func TestPausedServerObeysAMarkWithAReusedRevision(t *testing.T) {
	t.Parallel()
	inst := newReplicatedInstallation(t, false)
	lost := datedEvent("lost")
	inst.failOverDuringPause(
		func(*operator) { inst.clients[1].mustRun(lost) },
		func(*operator) { inst.clients[0].wantDecision("on the running server", lost, "RESTORED") },
	)
	inst.clients[1].wantDecision("on the resumed server", lost, "RESTORED")
}

func TestPausedServerRefusesAKeyRevokedWithAReusedRevision(t *testing.T) {
	t.Parallel()
	inst := newReplicatedInstallation(t, false)
	created := inst.issueKey("create", "--tenant", "acme", "--scope", "claim")
	key := &probedKey{id: created.Key.ID, clients: inst.clientsWith(created)}
	inst.failOverDuringPause(
		func(*operator) {},
		func(admin *operator) { admin.changeWithRetry("keys", "revoke", key.id, "--tenant", "acme") },
	)

	ctx, cancel := context.WithTimeout(t.Context(), revocationDelay)
	defer cancel()
	refused := func() bool { return connect.CodeOf(key.use(t.Context(), 1)) == connect.CodeUnauthenticated }
	if poll.UntilTrue(ctx, refused) != nil && !refused() {
		t.Errorf("the resumed server still accepts the revoked key after %v", revocationDelay)
	}
}

// A server that has not reloaded yet would let the lost tenant's keys read the new tenant's records.
func TestNewTenantDoesNotGetTheIDOfALostOne(t *testing.T) {
	t.Parallel()
	inst := newReplicatedInstallation(t, false)
	admin := inst.operatorAt(inst.servers[0])
	create := func(name string) (id int64) {
		admin.eventually("a new tenant", func(ctx context.Context) error {
			res, err := admin.platform.CreateTenant(ctx, &warifuv1.CreateTenantRequest{Name: name, Change: &warifuv1.Change{Reason: "a test"}})
			id = res.GetTenant().GetId()
			return err
		})
		return id
	}
	inst.startLag()
	lost := create("lost")
	inst.promote()
	poll.Eventually(t, "the server to find the loss", func() bool { return len(admin.lossFindings()) > 0 })
	if next := create("next"); next <= lost {
		t.Errorf("the new tenant has the ID %d, want one above the lost tenant's %d", next, lost)
	}
}
