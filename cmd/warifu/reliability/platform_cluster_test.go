package reliability_test

import (
	"testing"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Two servers share a database under load. Each change is made through the first: a new key, a
// policy, a key rotation, a revocation and a suspension. No call may fail during the rotation,
// and another tenant must be unaffected throughout.
func TestAdminChangesReachEveryServer(t *testing.T) {
	t.Parallel()
	inst := newInstallation(t, newDatabase(t).url, 2)
	servers := inst.bootstrapAndStart()
	inst.change("tenants", "create", "acme")
	inst.change("tenants", "create", "globex")
	first := inst.issueKey("create", "--tenant", "acme", "--scope", "claim,read")
	key := newKeyRef(first.Secret)
	atFirst, atSecond := servers[0].clientWithKey(key), servers[1].clientWithKey(key)
	poll.Eventually(t, "a new key works", func() bool {
		_, err := atSecond.claimNew("orders")
		return err == nil
	})
	otherTenant := servers[1].clientWithKey(newKeyRef(inst.issueKey("create", "--tenant", "globex", "--scope", "claim").Secret))
	poll.Eventually(t, "another tenant's key works", func() bool {
		_, err := otherTenant.claimNew("orders")
		return err == nil
	})
	otherLoad, load := startLoad("orders", otherTenant), startLoad("orders", atFirst, atSecond)
	load.awaitProgress(t)
	checkPolicyChange(t, inst, atFirst, atSecond)
	// Rotate the key under load, and switch the load to the new one.
	second := inst.issueKey("rotate", first.Key.ID, "--tenant", "acme", "--overlap", "1h")
	probe := servers[1].clientWithKey(newKeyRef(second.Secret))
	poll.Eventually(t, "the key after a rotation works", func() bool {
		_, err := probe.claimNew("orders")
		return err == nil
	})
	load.awaitProgress(t) // the old key still works during the overlap
	key.Store(&second.Secret)
	load.awaitProgress(t)
	if err := load.stop(); err != nil {
		t.Errorf("one of %d calls failed during the key rotation: %v", load.calls.Load(), err)
	}
	checkRevocation(t, inst, first, servers)
	checkSuspensionEverywhere(t, inst, atFirst, atSecond)
	otherLoad.awaitProgress(t)
	if err := otherLoad.stop(); err != nil {
		t.Errorf("a call of the other tenant failed: %v", err)
	}
}

// checkPolicyChange declares a consumer and changes its policy. All servers must report each
// policy with the same version.
func checkPolicyChange(t *testing.T, inst *installation, clients ...*tenantClient) {
	t.Helper()
	for _, lease := range []string{"40s", "20s"} {
		inst.change("consumers", "put", "orders", "--tenant", "acme", "--lease-default", lease)
		versions := map[string]bool{}
		for _, client := range clients {
			poll.Eventually(t, "a default lease of "+lease, func() bool {
				p, err := client.GetPolicy(t.Context(), &warifuv1.GetPolicyRequest{Consumer: "orders"})
				if err != nil {
					t.Fatal(err)
				}
				current := p.GetDeclared() && p.GetPolicy().GetLeaseDefault().AsDuration().String() == lease
				if current {
					versions[p.GetVersion()] = true
				}
				return current
			})
		}
		if len(versions) != 1 {
			t.Errorf("policy versions = %v, want the same on all servers", versions)
		}
	}
}

// checkRevocation revokes a key that is in use on all servers.
func checkRevocation(t *testing.T, inst *installation, old createdKey, servers []*process) {
	t.Helper()
	var loads []*backgroundLoad
	for _, p := range servers {
		c := startLoad("orders", p.clientWithKey(newKeyRef(old.Secret)))
		c.awaitProgress(t)
		loads = append(loads, c)
	}
	inst.change("keys", "revoke", old.Key.ID, "--tenant", "acme")
	for _, c := range loads {
		poll.Eventually(t, "a revoked key stops", func() bool { return c.firstErr.Load() != nil })
		if err := c.stop(); connect.CodeOf(err) != connect.CodeUnauthenticated {
			t.Errorf("load with a revoked key: %v, want Unauthenticated", err)
		}
	}
	for _, p := range servers { // the key stays rejected
		if _, err := p.clientWithKey(newKeyRef(old.Secret)).claimNew("orders"); connect.CodeOf(err) != connect.CodeUnauthenticated {
			t.Errorf("claim with a revoked key: %v, want Unauthenticated", err)
		}
	}
}

// checkSuspensionEverywhere suspends a tenant. No server may then grant a claim, but each must
// accept the completion of an earlier grant.
func checkSuspensionEverywhere(t *testing.T, inst *installation, clients ...*tenantClient) {
	t.Helper()
	var granted []op
	for _, client := range clients {
		o, err := client.claimNew("orders")
		if err != nil {
			t.Fatal(err)
		}
		granted = append(granted, o)
	}
	inst.change("tenants", "suspend", "acme")
	for i, atServer := range clients {
		poll.Eventually(t, "a suspended tenant stops", func() bool {
			_, err := atServer.claimNew("orders")
			reason := reasonOf(err)
			if err != nil && reason != warifuv1.Reason_REASON_TENANT_SUSPENDED {
				t.Fatalf("claim of a suspended tenant: %v, want TENANT_SUSPENDED", err)
			}
			return err != nil
		})
		if err := atServer.complete(granted[len(granted)-1-i]); err != nil { // granted by the other server
			t.Errorf("completion of a grant from before the suspension failed: %v", err)
		}
	}
}
