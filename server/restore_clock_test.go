package server_test

import (
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
)

// A SQL store derives fencing tokens from its clock, as the model does. Restored
// on a machine whose clock is behind, it must issue none until that is fixed.
// Until the operator accepts the restore, claims that need a grant fail with RESTORED.
// The consumer "forgetful" grants events whose record may be lost, and "orders" does not.
func TestRestoredStoreGrantsNothingWhileItsClockIsBehind(t *testing.T) {
	t.Parallel()
	const behind = 20 * time.Minute
	var lag atomic.Int64
	in := installForRestore(t, func(c *server.Config) {
		store := c.Clock
		c.Clock = func() time.Time { return store().Add(time.Duration(lag.Load())) }
	})
	in.mustFinish("forgetful", "done", in.mustStart("forgetful", "done", attemptA))
	in.mustRelease("forgetful", "released", in.mustStart("forgetful", "released", attemptA))
	lag.Store(int64(behind))
	lost := in.clock.Now().Add(behind - time.Minute) // the lost store's last grant
	mark := in.markRestored()
	expect := func(consumer, event, want string) {
		t.Helper()
		res, err := in.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{
			Consumer: consumer, EventId: event, AttemptId: attemptB, EventTime: timestamppb.New(lost),
		})
		if got := decisionOrReason(t, res, err); got != want {
			t.Errorf("%s/%s: %s, want %s", consumer, event, got, want)
		}
		if g := res.GetGrant(); g != nil && g.GetFence() <= lost.UnixMicro() {
			t.Errorf("%s/%s: fence %d is not above the lost store's %d", consumer, event, g.GetFence(), lost.UnixMicro())
		}
	}
	for _, consumer := range []string{"orders", "open", "forgetful"} {
		expect(consumer, "lost", "RESTORED")
	}
	expect("forgetful", "released", "RESTORED")
	expect("forgetful", "done", "DUPLICATE")
	_, err := in.platformAdmin("platform").AcceptRestore(t.Context(), &warifuv1.AcceptRestoreRequest{Change: changeAtVersion(mark.GetVersion())})
	mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)

	lag.Store(0)
	in.clock.Advance(behind)
	in.acceptRestore(mark.GetVersion())
	expect("orders", "lost", "TOO_OLD")
	expect("forgetful", "lost", "GRANTED")
	expect("forgetful", "released", "GRANTED")
}
