package server_test

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/journal"
)

func (in *installation) wantClaim(want string, m *warifuv1.ClaimRequest) {
	in.t.Helper()
	res, err := in.client("acme").Claim(in.t.Context(), m)
	if got := decisionOrReason(in.t, res, err); got != want {
		in.t.Errorf("claim {%v}: got %s, want %s", m, got, want)
	}
}

func openClaim(event string, created *timestamppb.Timestamp) *warifuv1.ClaimRequest {
	return &warifuv1.ClaimRequest{Consumer: "open", EventId: event, AttemptId: attemptB, EventTime: created}
}

func TestProvisionalMarkFailsOpenOnlyForEventsWithoutARecord(t *testing.T) {
	t.Parallel()
	var entries *journal.Journal
	in := installForRestore(t, func(c *server.Config) { entries = c.Journal })
	in.mustRelease("open", "released", in.mustStart("open", "released", attemptA))
	in.wantClaim("GRANTED", &warifuv1.ClaimRequest{Consumer: "open", EventId: "completed", AttemptId: attemptA, Record: succeeded("done")})
	in.mustStart("open", "held", attemptA)
	at := in.clock.Now()
	in.storeRestoreMark(provisional)

	in.wantClaim("UNPROTECTED", openClaim("undated", nil))
	in.wantClaim("UNPROTECTED", openClaim("dated", timestamppb.New(at)))
	in.wantClaim("DUPLICATE", openClaim("completed", nil))
	in.wantClaim("IN_PROGRESS", openClaim("held", nil))
	in.wantClaim("RESTORED", openClaim("released", nil))
	in.wantClaim("RESTORED", openClaim("older than the retention", timestamppb.New(at.Add(-3*time.Hour))))
	closed := openClaim("the client fails closed", nil)
	closed.OnUnavailable = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED
	in.wantClaim("RESTORED", closed)
	in.wantNewEvents("RESTORED", time.Time{}) // a FAIL_CLOSED consumer
	if got := entries.Stats().Entries; got != 2 {
		t.Errorf("the journal has %d entries, want the 2 unprotected runs", got)
	}

	if err := entries.Close(); err != nil {
		t.Fatal(err)
	}
	in.wantClaim("RESTORED", openClaim("the journal is down", nil))
}

func TestOperatorsMarkDoesNotFailOpen(t *testing.T) {
	t.Parallel()
	in := installForRestore(t)
	in.markRestored()
	in.wantClaim("RESTORED", openClaim("undated", nil))
	in.wantClaim("TOO_OLD", openClaim("dated", timestamppb.New(in.clock.Now())))
}

func TestRunUnderAProvisionalMarkIsRecordedAfterItsAcceptance(t *testing.T) {
	t.Parallel()
	in := installForRestore(t)
	version := in.storeRestoreMark(provisional)
	in.clock.Advance(time.Second)
	in.wantClaim("UNPROTECTED", openClaim("ran", nil))
	in.acceptRestore(version)
	_, err := in.client("acme").Reconcile(t.Context(), &warifuv1.ReconcileRequest{Items: []*warifuv1.ReconcileItem{{
		Consumer: "open", EventId: "ran", AttemptId: attemptB, RanAt: timestamppb.New(in.clock.Now()), Evidence: warifuv1.Evidence_EVIDENCE_RAN,
	}}})
	if err != nil {
		t.Fatal(err)
	}
	in.wantClaim("DUPLICATE", &warifuv1.ClaimRequest{Consumer: "open", EventId: "ran", AttemptId: attemptA})
}
