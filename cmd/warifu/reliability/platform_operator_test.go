package reliability_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Using only the CLI, an operator sets up two tenants, rotates a key under load and suspends a
// tenant. No other call may fail, and the audit log must show every change.
func TestOperatorSetsUpRotatesAndSuspendsWithTheCLI(t *testing.T) {
	t.Parallel()
	t.Run("Embedded", func(t *testing.T) {
		t.Parallel()
		checkOperatorWorkflow(t, newInstallation(t, "", 1))
	})
	t.Run("PostgreSQL", func(t *testing.T) {
		t.Parallel()
		checkOperatorWorkflow(t, newInstallation(t, newDatabase(t).url, 1))
	})
}

func checkOperatorWorkflow(t *testing.T, inst *installation) {
	t.Helper()
	server := inst.bootstrapAndStart()[0]
	inst.change("tenants", "create", "acme")
	inst.change("tenants", "create", "globex")
	inst.change("consumers", "put", "orders.eu", "--tenant", "acme", "--on-unavailable", "FAIL_OPEN", "--redelivery-window", "4h")
	inst.change("consumers", "put", "payments", "--tenant", "globex", "--on-unavailable", "FAIL_CLOSED", "--redelivery-window", "4h")
	acmeKey := inst.issueKey("create", "--tenant", "acme", "--scope", "claim,read", "--consumer-prefix", "orders.")
	acme := server.clientWithKey(newKeyRef(acmeKey.Secret))
	globex := server.clientWithKey(newKeyRef(inst.issueKey("create", "--tenant", "globex", "--scope", "claim,read").Secret))

	// Each tenant sees its own policy.
	for consumer, client := range map[string]*tenantClient{"orders.eu": acme, "payments": globex} {
		want := warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN
		if client == globex {
			want = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED
		}
		p, err := client.GetPolicy(t.Context(), &warifuv1.GetPolicyRequest{Consumer: consumer})
		if err != nil || !p.GetDeclared() || p.GetPolicy().GetOnUnavailable() != want || p.GetPolicy().GetRedeliveryWindow().AsDuration() != 4*time.Hour {
			t.Errorf("policy of %s = %v, %v; want it declared with %v and a 4h window", consumer, p, err, want)
		}
	}
	if _, err := acme.claimNew("payments"); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("claim outside the key's consumer prefix: %v, want PermissionDenied", err)
	}

	// Rotate acme's key under load, and then revoke the old one.
	acmeLoad, globexLoad := startLoad("orders.eu", acme), startLoad("payments", globex)
	acmeLoad.awaitProgress(t)
	globexLoad.awaitProgress(t)
	if n := sumMetric(grantsMetric, server); n < loadStepCalls/2 {
		t.Errorf("metrics show %v grants, want at least %d", n, loadStepCalls/2)
	}
	next := inst.issueKey("rotate", acmeKey.Key.ID, "--tenant", "acme", "--overlap", "1h")
	acmeLoad.awaitProgress(t) // the old key still works during the overlap
	acme.key.Store(&next.Secret)
	acmeLoad.awaitProgress(t)
	inst.change("keys", "revoke", acmeKey.Key.ID, "--tenant", "acme")
	old := server.clientWithKey(newKeyRef(acmeKey.Secret))
	poll.Eventually(t, "the old key is refused", func() bool {
		_, err := old.claimNew("orders.eu")
		return connect.CodeOf(err) == connect.CodeUnauthenticated
	})
	acmeLoad.awaitProgress(t)
	if err := acmeLoad.stop(); err != nil {
		t.Errorf("one of %d calls failed during the key rotation: %v", acmeLoad.calls.Load(), err)
	}

	checkSuspension(t, inst, acme)
	globexLoad.awaitProgress(t)
	if err := globexLoad.stop(); err != nil {
		t.Errorf("a call of the other tenant failed: %v", err)
	}
	checkAuditLog(t, inst, acmeKey.Key.ID, []string{acmeKey.Secret, next.Secret})
}

// checkSuspension suspends the tenant acme. New claims must fail, but earlier grants can still be
// extended, completed and released.
func checkSuspension(t *testing.T, inst *installation, acme *tenantClient) {
	t.Helper()
	var granted []op
	for range 3 {
		o, err := acme.claimNew("orders.eu")
		if err != nil {
			t.Fatal(err)
		}
		granted = append(granted, o)
	}
	inst.change("tenants", "suspend", "acme")
	poll.Eventually(t, "nothing new is granted", func() bool {
		_, err := acme.claimNew("orders.eu")
		return connect.CodeOf(err) == connect.CodePermissionDenied || connect.CodeOf(err) == connect.CodeFailedPrecondition
	})
	ctx := t.Context()
	res, err := acme.Extend(ctx, &warifuv1.ExtendRequest{Items: []*warifuv1.ExtendItem{granted[0].extend()}})
	if err != nil || len(res.GetResults()) != 1 || res.GetResults()[0].GetExtend().GetStatus() != warifuv1.Status_STATUS_OK {
		t.Errorf("Extend after the suspension = %v, %v; want OK", res, err)
	}
	for _, o := range granted[:2] {
		if err := acme.complete(o); err != nil {
			t.Errorf("Complete after the suspension: %v, want success", err)
		}
	}
	o := granted[2]
	if res, err := acme.Release(ctx, &warifuv1.ReleaseRequest{
		Consumer: o.consumer, EventId: o.event, AttemptId: o.attempt, Fence: o.fence,
	}); err != nil || res.GetStatus() != warifuv1.Status_STATUS_OK {
		t.Errorf("Release after the suspension = %v, %v; want OK", res, err)
	}
}

// checkAuditLog requires an entry for each change, newest first, and no key secrets.
func checkAuditLog(t *testing.T, inst *installation, key string, secrets []string) {
	t.Helper()
	var log []struct {
		Action, Actor, Target, Reason, RequestID string
		At                                       time.Time
	}
	inst.runJSON(&log, "audit", "list", "--tenant", "acme")
	var actions []string
	for _, e := range log {
		actions = append(actions, e.Action)
		if e.Reason != "a test" || e.Actor == "" || e.RequestID == "" || e.At.IsZero() {
			t.Errorf("audit entry = %+v, want a reason, an actor, a request ID and a time", e)
		}
		// The revocation and the rotation must name the old key.
		if strings.HasPrefix(e.Action, "key.re") && e.Target != key {
			t.Errorf("%s has the target %s, want %s", e.Action, e.Target, key)
		}
	}
	want := []string{"tenant.suspend", "key.revoke", "key.rotate", "key.create", "consumer.put", "tenant.create"}
	if !slices.Equal(actions, want) {
		t.Errorf("audit actions of acme = %v, want %v", actions, want)
	}
	all := string(inst.run("audit", "list", "--limit", "0", "-o", "json"))
	for _, want := range []string{`"bootstrap"`, `"globex"`, `"payments"`} {
		if !strings.Contains(all, want) {
			t.Errorf("the platform's audit log lacks %s", want)
		}
	}
	for _, text := range secrets {
		if secret := strings.Split(text, "_")[3]; strings.Contains(all, secret) {
			t.Error("the audit log contains a key's secret")
		}
	}
}
