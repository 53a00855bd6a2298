package reliability_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

func TestLossyFailoverHoldsBackPaymentsWhileFailOpenConsumersContinue(t *testing.T) {
	t.Parallel()
	inst := newReplicatedInstallation(t, false)
	inst.change("consumers", "put", "payments", "--tenant", "acme", "--on-lease-loss", "HOLD")
	inst.change("consumers", "put", "emails", "--tenant", "acme", "--on-unavailable", "FAIL_OPEN")
	key := inst.issueKey("create", "--tenant", "acme", "--scope", "claim")
	clients := inst.clientsWith(key) // a server that accepts this key has loaded the consumers too
	kept, payment := datedEvent("kept").as("emails"), datedEvent("lost").as("payments")
	clients[0].mustRun(kept)
	inst.startLag()
	clients[0].mustRun(payment)
	inst.promote()
	inst.operatorAt(inst.servers[0]).awaitOpenMark()
	for _, c := range clients {
		c.wantDecision("under the mark", payment, "RESTORED")
		c.wantDecision("under the mark", kept, "DUPLICATE")
	}

	worker, err := warifu.New(inst.servers[1].url, warifu.WithAPIKey(key.Secret))
	noError(t, err)
	t.Cleanup(func() { noError(t, worker.Close()) })
	res, err := worker.Do(t.Context(), warifu.Event{Consumer: "emails", ID: "new"}, func(context.Context, warifu.Grant) (warifu.Completion, error) {
		return warifu.Completion{}, nil
	})
	if err != nil || !res.Unprotected {
		t.Fatalf("a new event got %+v, %v; want an unprotected run", res, err)
	}
	if n := sumMetric("warifu_journal_entries", inst.servers[1]); n != 1 {
		t.Errorf("the server's journal has %v entries, want 1", n)
	}
	// The worker reports its run while the mark is still open, so other workers see it.
	poll.Eventually(t, "the run to be recorded", func() bool { return worker.Unprotected().Settled[warifu.RunRecorded] == 1 })
	clients[0].wantDecision("after the report", testEvent{consumer: "emails", id: "new"}, "DUPLICATE")
}

func TestLosslessRestartsAndFailoversUnderLoadSetNoMark(t *testing.T) {
	t.Parallel()
	inst := newReplicatedInstallation(t, false)
	acks := &ackLedger{t: t, clients: inst.clients}
	var stop atomic.Bool
	var load sync.WaitGroup
	t.Cleanup(load.Wait)
	for range 8 {
		load.Go(func() {
			for !stop.Load() && !t.Failed() {
				acks.process(t.Context()) // these events have no time, so any mark would refuse them
			}
		})
	}
	failOver := func(stopPrimary func() error) {
		noError(t, errors.Join(inst.standby.CatchUp(t.Context(), inst.primary), stopPrimary()))
		inst.promote()
		noError(t, inst.standby.Rejoin(t.Context(), inst.primary))
	}
	for _, fault := range []struct {
		name   string
		inject func()
	}{
		{"the start", func() {}},
		{"a restart", func() { noError(t, errors.Join(inst.primary.Stop(), inst.primary.Start())) }},
		{"a crash", func() { noError(t, errors.Join(inst.primary.Kill(), inst.primary.Start())) }},
		{"a switchover to an asynchronous standby", func() { failOver(inst.primary.Stop) }},
		{"a failover to a synchronous standby", func() {
			noError(t, inst.primary.RequireStandby(t.Context()))
			failOver(inst.primary.Kill)
		}},
	} {
		fault.inject()
		awaitGrants(inst.clients)
		until := acks.completions.Load() + int64(soakScaled(100))
		poll.Eventually(t, "events to complete after "+fault.name, func() bool { return acks.completions.Load() >= until || t.Failed() })
		admin := inst.operatorAt(inst.servers[0])
		if mark, findings := admin.restoreMark(), admin.lossFindings(); mark.GetState() != warifuv1.RestoreState_RESTORE_STATE_UNSPECIFIED || len(findings) > 0 {
			t.Fatalf("after %s: mark {%v} and findings %v, want none", fault.name, mark, findings)
		}
	}
	stop.Store(true)
	load.Wait()
}

// No server lives through the failover, so only what they left on their disks can tell.
func TestServerThatRestartsDuringAFailoverMarksOnlyALoss(t *testing.T) {
	t.Parallel()
	for name, lossy := range map[string]bool{"lossy": true, "lossless": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inst := newReplicatedInstallation(t, false)
			key := newKeyRef(inst.issueKey("create", "--tenant", "acme", "--scope", "claim").Secret)
			acks := &ackLedger{t: t, clients: []*tenantClient{inst.servers[0].clientWithKey(key)}}
			awaitGrants(acks.clients)
			inst.servers[1].mustKill()
			if lossy {
				inst.startLag()
			}
			for range 10 {
				acks.process(t.Context())
			}
			inst.servers[0].MustSignal(t, syscall.SIGTERM)
			poll.Eventually(t, "the server to stop", inst.servers[0].Exited)
			if !lossy {
				noError(t, inst.standby.CatchUp(t.Context(), inst.primary))
			}
			inst.promote()

			server := inst.hosts[0].start()
			acks.clients[0] = server.clientWithKey(key)
			if lossy {
				acks.wantRestored()
				inst.operatorAt(server).changeWithRetry("restore", "accept")
				server.mustKill()
				server = inst.hosts[0].start()
				acks.clients[0] = server.clientWithKey(key)
			}
			awaitGrants(acks.clients) // these events have no time, so an open mark would refuse them
			if findings := inst.operatorAt(server).lossFindings(); !lossy && len(findings) > 0 {
				t.Errorf("findings = %v, want none", findings)
			}
		})
	}
}
