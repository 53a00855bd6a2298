package reliability_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// After a failover that loses commits, a server sets a restore mark. Claims of earlier events then
// get RESTORED, and TOO_OLD once an operator accepts the loss. An operator can instead withdraw the
// mark. After startLag, the standby misses every commit, and promote then makes it the primary.
//
// Here the failover loses two completions. The claims that wait for those events must not take
// over when the leases expire.
func TestWaitingClaimsGetRestoredAfterALossyFailover(t *testing.T) {
	t.Parallel()
	// The lease ends after the servers have recovered, so that no outage ends a wait early.
	const lease = 12 * time.Second
	for _, filter := range []string{"on", "off"} {
		// The Bloom filter changes how a server reads a key, so both ways are tested.
		t.Run("filter "+filter, func(t *testing.T) {
			t.Parallel()
			inst := newReplicatedInstallation(t, false, func(h *host) { h.set("filter", fmt.Sprintf("%q", filter)) })
			waitFor := func(e testEvent, client *tenantClient) (wait func()) {
				claim := e.newClaim()
				claim.Wait = durationpb.New(30 * time.Second)
				return sendInBackground(t, func(ctx context.Context) {
					if got, _ := client.decide(ctx, claim); got != "RESTORED" {
						t.Errorf("the claim that %s got %s, want RESTORED", e.id, got)
					}
				})
			}
			early, late := datedEvent("waited before the failover"), datedEvent("arrived before the mark")
			holders := []op{inst.clients[0].mustGrant(early, lease), inst.clients[0].mustGrant(late, lease)}
			inst.startLag()

			awaitEarly := waitFor(early, inst.clients[1])
			poll.Eventually(t, "the claim to wait", func() bool { return sumMetric("warifu_waiters", inst.servers[1]) == 1 })
			inst.servers[1].pause() // so that it sees neither the completion nor the outage
			for _, holder := range holders {
				noError(t, inst.clients[0].complete(holder))
			}
			inst.servers[0].pause()
			inst.promote()
			awaitLate := waitFor(late, inst.clients[0])
			inst.servers[0].resume()
			inst.operatorAt(inst.servers[0]).awaitOpenMark()
			inst.servers[1].resume()
			awaitEarly()
			awaitLate()
		})
	}
}

// The failover loses each event's second attempt and its completion. A late release by the first
// attempt must not make the event claimable again.
func TestLateReleaseDoesNotLiftTheMark(t *testing.T) {
	t.Parallel()
	inst := newReplicatedInstallation(t, false)
	client, admin := inst.clients[0], inst.operatorAt(inst.servers[0])
	release := func(o op) {
		o.kind = releaseCall
		got := (&ackLedger{t: t, clients: inst.clients}).resend(t.Context(), o)
		if got.verdict != "OK" && got.verdict != "STALE" {
			t.Fatalf("%v: got %+v, want OK or STALE", o, got)
		}
	}
	resent, slow := datedEvent("resent release"), datedEvent("slow release")
	resentAttempt := client.mustGrant(resent, leaseLength)
	slowAttempt := client.mustGrant(slow, shortLease)
	inst.startLag()
	release(resentAttempt)
	client.mustRun(resent)
	client.mustRun(slow)
	inst.promote()
	admin.awaitOpenMark()
	client.wantDecision("before the release", slow, "RESTORED")

	release(resentAttempt)
	release(slowAttempt)
	for _, e := range []testEvent{resent, slow} {
		client.wantDecision("after the release", e, "RESTORED")
	}
	admin.acceptMark()
	for _, e := range []testEvent{resent, slow} {
		client.wantDecision("after the acceptance", e, "TOO_OLD")
	}
}

// An operator withdraws a mark that one server set on suspicion. A second server then finds that
// its own commit is missing, and sets the mark again. A second withdrawal is final.
func TestProofOfALossReplacesAWithdrawnMarkOnce(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	inst := newInstallation(t, db.url, 2)
	servers := inst.bootstrapAndStart()
	inst.change("tenants", "create", "acme")
	key := newKeyRef(inst.issueKey("create", "--tenant", "acme", "--scope", "claim").Secret)
	admin, bystander, witness := inst.operatorAt(servers[0]), servers[0].clientWithKey(key), servers[1].clientWithKey(key)
	awaitGrants([]*tenantClient{bystander, witness})

	// The dump has all of the first server's records, so that server only suspects a loss.
	dump, err := db.database.Run(t.Context(), nil, "pg_dump", "--format=custom", db.url)
	noError(t, err)
	lost := datedEvent("lost")
	witness.mustRun(lost)
	servers[1].pause()
	admin.eventually("pg_restore to get its locks", func(ctx context.Context) error {
		_, err := db.database.Run(ctx, dump, "pg_restore", "--clean", "--single-transaction", "--dbname", db.url)
		return err
	})
	withdrawn := admin.awaitOpenMark()
	admin.changeWithRetry("restore", "withdraw")
	servers[1].resume()

	witness.wantDecision("after the proof", lost, "RESTORED")
	mark := admin.restoreMark()
	if !isOpen(mark) || !mark.GetProvisional() || !mark.GetAt().AsTime().Equal(withdrawn.GetAt().AsTime()) {
		t.Fatalf("the mark is {%v}, want an open provisional one with the time of {%v}", mark, withdrawn)
	}
	bystander.wantDecision("on the other server", lost, "RESTORED")

	admin.changeWithRetry("restore", "withdraw")
	awaitGrants([]*tenantClient{bystander, witness})
	if mark := admin.restoreMark(); mark.GetState() != warifuv1.RestoreState_RESTORE_STATE_WITHDRAWN {
		t.Errorf("after a second withdrawal the mark is {%v}, want it withdrawn", mark)
	}
}

func TestStartingServerGivesTheOthersTimeToSetAMark(t *testing.T) {
	t.Parallel()
	// A running server notices a loss within half a second, and gets a second to report it.
	const reportTime = 1500 * time.Millisecond
	inst := newInstallation(t, newDatabase(t).url, 1)
	start := time.Now()
	inst.hosts[0].start()
	if took := time.Since(start); took < reportTime {
		t.Errorf("the server was ready after %v, want at least %v", took, reportTime)
	}
}
