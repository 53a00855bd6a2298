package reliability_test

import (
	"context"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// The servers keep running while PostgreSQL is down for longer than a lease. The redelivery reaches
// another server before the holder's resend.
func TestDatabaseOutageThatOutlastsALeaseRepeatsNoEvent(t *testing.T) {
	t.Parallel()
	const lease = 6 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	db := newDatabase(t)
	inst := newInstallation(t, db.url, 2)
	servers := inst.bootstrapAndStart()
	inst.change("tenants", "create", "acme")
	secret := inst.issueKey("create", "--tenant", "acme", "--scope", "claim").Secret
	other := servers[1].clientWithKey(newKeyRef(secret))
	awaitGrants([]*tenantClient{servers[0].clientWithKey(newKeyRef(secret)), other})
	worker, event := servers[0].sdk(nil, warifu.WithAPIKey(secret)), datedEvent("finished")
	claim, err := worker.Claim(ctx, warifu.Event{Consumer: event.consumer, ID: event.id}, warifu.WithLease(lease))
	noError(t, err)

	noError(t, db.database.Stop())
	time.Sleep(lease)
	noError(t, db.database.Start())

	var redelivery *warifuv1.ClaimResponse
	poll.EventuallyNoError(t, "a decision after the outage", func() error {
		redelivery, err = other.Claim(ctx, event.newClaim())
		return err
	})
	if got := redelivery.GetDecision(); got != warifuv1.Decision_DECISION_IN_PROGRESS {
		t.Errorf("the redelivery got %v, want IN_PROGRESS", got)
	}
	poll.EventuallyNoError(t, "the holder's completion", func() error { return worker.Complete(ctx, claim.Grant, warifu.Completion{}) })
	other.wantDecision("after the completion", event, "DUPLICATE")
}
