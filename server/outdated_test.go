package server_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/lockwait"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// A provisional restore mark means that the store may have lost records. Earlier
// events then get REASON_RESTORED until an operator accepts the loss.
func TestWaitingClaimGetsRestoredAfterAMark(t *testing.T) {
	t.Parallel()
	in := installForRestore(t)
	in.mustStart("orders", "e", attemptA)
	var waiting sync.WaitGroup
	var err error
	waiting.Go(func() {
		_, err = in.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "orders", EventId: "e", AttemptId: attemptB, Wait: durationpb.New(claim.WaitMax)})
	})
	poll.Eventually(t, "the claim waits", func() bool { return strings.Contains(in.metricsText(), "\nwarifu_waiters 1\n") })
	in.storeRestoreMark(provisional)
	in.clock.Advance(11 * time.Minute)
	waiting.Wait()
	mustFailWith(t, err, warifuv1.Reason_REASON_RESTORED)
}

// The store returns ErrOutdated if a claim was checked against an older restore mark.
func TestOutdatedClaimIsDecidedAgainUnderTheNewMark(t *testing.T) {
	t.Parallel()
	for name, batch := range map[string]bool{"single": false, "batch": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := installForRestore(t)
			in.mustFinish("orders", "done", in.mustStart("orders", "done", attemptA))
			var first sync.Once
			in.injectFaults(failMethod(storagetest.InsertOrGet, func(ctx context.Context, c storagetest.Call) (f storagetest.Fault) {
				first.Do(func() {
					in.storeRestoreMark(provisional)
					f = failItem(storage.ErrOutdated)(ctx, c)
				})
				return f
			}))
			lost := &warifuv1.ClaimRequest{Consumer: "orders", EventId: "lost", AttemptId: attemptB}
			if !batch {
				_, err := in.client("acme").Claim(t.Context(), lost)
				mustFailWith(t, err, warifuv1.Reason_REASON_RESTORED)
				return
			}
			res, err := in.client("acme").BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
				lost, {Consumer: "orders", EventId: "done", AttemptId: attemptB},
			}})
			got := res.GetResults()
			if err != nil || got[0].GetError().GetInfo().GetReason() != warifuv1.Reason_REASON_RESTORED || got[1].GetClaim().GetDecision() != decisionDuplicate {
				t.Errorf("got %v, %v; want RESTORED and DUPLICATE", got, err)
			}
		})
	}
}

// The consumer "forgetful" normally grants events whose record may have expired.
func TestProvisionalMarkAppliesToAConsumerThatGrantsOldEvents(t *testing.T) {
	t.Parallel()
	in := installForRestore(t)
	lost := &warifuv1.ClaimRequest{Consumer: "forgetful", EventId: "e", AttemptId: attemptA, EventTime: timestamppb.New(in.clock.Now())}
	version := in.storeRestoreMark(provisional)
	_, err := in.client("acme").Claim(t.Context(), lost)
	mustFailWith(t, err, warifuv1.Reason_REASON_RESTORED)
	in.acceptRestore(version)
	if res, err := in.client("acme").Claim(t.Context(), lost); decisionOrReason(t, res, err) != "GRANTED" {
		t.Errorf("after the acceptance: got %v, %v; want a grant", res, err)
	}
}

// The clock jumps a minute, as after a process pause, during which another server revoked the keys.
func TestPausedServerReloadsKeysBeforeItAuthenticates(t *testing.T) {
	t.Parallel()
	in := newAliasFixture(t, func(c *server.Config) {
		syncer := orPanic(tenant.NewSyncer(tenant.SyncConfig{
			Registry: c.Platform.Registry, Directory: c.Directory, Configured: c.Directory.Table(), Clock: c.Clock, Interval: tenant.IntervalMax,
		}))
		c.Synced, c.Platform.Refresh = syncer, syncer.Refresh
		var running sync.WaitGroup
		running.Go(func() { _ = syncer.Run(t.Context()) })
		t.Cleanup(running.Wait)
		poll.Eventually(t, "the first load", func() bool { return syncer.Ready() == nil })
	})
	revocation := registry.Change{ID: registry.NewID(), Audit: []registry.AuditEntry{{Actor: "another server", Action: "key.revoke"}}}
	for _, key := range orPanic(in.registryStore.Load(t.Context(), 0)).Keys {
		key.Revoked = 1
		revocation.Keys = append(revocation.Keys, registry.Put(key))
	}
	orPanic(in.registryStore.Apply(t.Context(), revocation))
	in.clock.Advance(time.Minute)
	_, err := in.client("acme").Lookup(t.Context(), &warifuv1.LookupRequest{Consumer: "old", EventId: "e"})
	mustFailWith(t, err, warifuv1.Reason_REASON_UNAUTHENTICATED)
}

func TestClaimThatStaysOutdatedDoesNotFailOpen(t *testing.T) {
	t.Parallel()
	for notApplied, err := range map[bool]error{true: storage.ErrOutdated, false: errors.Join(storage.ErrUnknown, storage.ErrOutdated)} {
		r := newTestServer(t)
		r.injectFaults(failItem(err))
		r.mustStayClosed(warifuv1.Reason_REASON_OVERLOADED, notApplied)
	}
}

// The server reads the record to find the result limit of the grant. If it is locked,
// the server sends one write as the holder, because the store protects the lease only
// of a holder that it has seen blocked. Then it reads once more.
func TestStoreSeesTheHolderOfALargeResultWhoseRecordIsLocked(t *testing.T) {
	t.Parallel()
	// If both reads are locked, the error is retryable. If the second succeeds, it shows that the
	// result is too large.
	for want, lockedReads := range map[warifuv1.Reason]int{warifuv1.Reason_REASON_OVERLOADED: 2, warifuv1.Reason_REASON_INVALID_FIELD: 1} {
		in := installForRestore(t)
		grant := in.mustStart("orders", "e", attemptA)
		var reads, writes atomic.Int64
		in.injectFaults(func(ctx context.Context, c storagetest.Call) storagetest.Fault {
			switch {
			case c.Method == storagetest.Transition:
				writes.Add(1)
			case c.Method == storagetest.Get && reads.Add(1) <= int64(lockedReads):
				return failItem(lockwait.ErrLocked)(ctx, c)
			}
			return storagetest.Fault{}
		})
		_, err := in.client("acme").Complete(t.Context(), &warifuv1.CompleteRequest{
			Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: grant.GetFence(), Completion: succeeded(strings.Repeat("x", claim.ResultBytesDefault+1)),
		})
		mustFailWith(t, err, want)
		if writes.Load() != 1 {
			t.Errorf("the store got %d writes from the holder, want 1", writes.Load())
		}
	}
}
