package reliability_test

import (
	"context"
	"testing"
)

// A rename makes the new name an alias of the consumer. If a failover lost the alias, "sales" would
// be a new consumer with no records, and completed events would run again. After a failover that loses
// commits, a server sets a restore mark, which refuses earlier events as RESTORED until an operator
// accepts the loss.
func TestRenameThatAFailoverLosesRepeatsNoEvent(t *testing.T) {
	t.Parallel()
	inst := newReplicatedInstallation(t, false)
	admin := inst.operatorAt(inst.servers[0])
	admin.change("consumers", "put", "orders", "--tenant", "acme")
	// An accepted mark does not cover an event without an event time, so only its record protects it.
	undated, dated := testEvent{consumer: "orders", id: "undated"}, datedEvent("dated")
	inst.clients[0].mustRun(undated)
	inst.clients[0].mustRun(dated)
	redeliver := func(when string, want ...string) {
		for _, client := range inst.clients {
			client.wantDecision(when, undated.as("sales"), want...)
			client.wantDecision(when, dated.as("sales"), want...)
		}
	}
	inst.startLag() // the standby misses all later commits
	for range 8 {   // losing these lowers the settings' revision, so the servers reload at once
		admin.changeRegistry()
	}
	admin.change("consumers", "rename", "orders", "sales", "--tenant", "acme")
	redeliver("before the failover", "DUPLICATE")

	inst.promote()
	admin.awaitOpenMark()
	redeliver("under the open mark", "DUPLICATE", "RESTORED")
	admin.acceptMark()
	awaitGrants(inst.clients)
	redeliver("after the acceptance", "DUPLICATE")

	// A server that starts later has only the database's copy of the alias.
	started := inst.hosts[1].start().clientWithKey(inst.clients[0].key)
	started.wantDecision("on a new server", undated.as("sales"), "DUPLICATE")
}

// A paused server misses the rename of "orders" to "sales". Its cache may still hold an earlier
// consumer "sales", which has since been deleted.
func TestStaleServerFollowsARenameToADeletedName(t *testing.T) {
	t.Parallel()
	for name, declared := range map[string]bool{"the server missed the deletion": true, "the server loaded the deletion": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inst := newInstallation(t, newDatabase(t).url, 2)
			servers := inst.bootstrapAndStart()
			admin := inst.operatorAt(servers[0])
			admin.change("tenants", "create", "acme")
			admin.change("consumers", "put", "orders", "--tenant", "acme")
			admin.change("consumers", "put", "sales", "--tenant", "acme")
			deleteName := func() { admin.change("consumers", "delete", "sales", "--tenant", "acme") }
			if !declared {
				deleteName()
			}
			// A server that accepts this key has loaded all earlier changes.
			stale := servers[1].clientWithKey(newKeyRef(inst.issueKey("create", "--tenant", "acme", "--scope", "claim").Secret))
			awaitGrants([]*tenantClient{stale})
			done := datedEvent("done")
			stale.mustRun(done)

			servers[1].pause()
			if declared {
				deleteName()
			}
			admin.changeWithRetry("consumers", "rename", "orders", "sales", "--tenant", "acme")
			// Several claims race with the reload that the server starts as it wakes.
			var waits []func()
			for range 8 {
				waits = append(waits, sendInBackground(t, func(ctx context.Context) {
					if got, _ := stale.decide(ctx, done.as("sales").newClaim()); got != "DUPLICATE" {
						t.Errorf("under the new name the event got %s, want DUPLICATE", got)
					}
				}))
			}
			servers[1].resume()
			for _, wait := range waits {
				wait()
			}
		})
	}
}
