package server_test

import (
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

const viewedLease = time.Minute

// loopClaim claims an event of "orders" as the consumer loop does.
func (in *installation) loopClaim(event string, crashesMax uint32) *warifuv1.ClaimResponse {
	return orPanic(in.client("acme").Claim(in.t.Context(), &warifuv1.ClaimRequest{
		Consumer: "orders", EventId: event, AttemptId: uuid.New().String(), Lease: durationpb.New(viewedLease),
		Gate: &warifuv1.Gate{CrashesMax: crashesMax},
	}))
}

func (in *installation) failRun(event string, failure *warifuv1.Failure) {
	in.t.Helper()
	g := in.loopClaim(event, 3).GetGrant()
	res := orPanic(in.client("acme").Save(in.t.Context(), &warifuv1.SaveRequest{Items: []*warifuv1.SaveItem{{
		Consumer: "orders", EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Failure: failure,
	}}}))
	if res.GetResults()[0].GetSave().GetStatus() != warifuv1.Status_STATUS_OK {
		in.t.Fatalf("Save = %v", res)
	}
}

func (in *installation) crashRuns(event string, n int) {
	for range n {
		in.loopClaim(event, 3)
		in.clock.Advance(viewedLease)
	}
}

func (in *installation) historyOf(event string) *warifuv1.EventHistory {
	return orPanic(in.explain("acme", &warifuv1.ExplainEventRequest{Consumer: "orders", EventId: event})).GetHistories()[0]
}

func TestViewsShowCrashesAndTheNextRun(t *testing.T) {
	t.Parallel()
	hour, zero := durationpb.New(time.Hour), durationpb.New(0)
	for name, c := range map[string]struct {
		play     func(*installation)
		progress *warifuv1.Progress
		failed   bool
		attempts string
		summary  string
	}{
		"first expired lease": {func(in *installation) { in.crashRuns("e", 1) }, nil, false, "LEASE_EXPIRED", "takes over"},
		"two crashes": {
			func(in *installation) { in.crashRuns("e", 2) },
			&warifuv1.Progress{Crashes: 2, Attempt: 2, Age: zero}, false, "LEASE_EXPIRED LEASE_EXPIRED", "runs alone",
		},
		"three crashes": {
			func(in *installation) { in.crashRuns("e", 3) },
			&warifuv1.Progress{Crashes: 3, Attempt: 3, Age: zero}, false, "LEASE_EXPIRED LEASE_EXPIRED LEASE_EXPIRED", "last try",
		},
		"four crashes": {
			func(in *installation) { in.crashRuns("e", 4) },
			&warifuv1.Progress{Crashes: 4, Attempt: 4, Age: zero}, false, "LEASE_EXPIRED LEASE_EXPIRED LEASE_EXPIRED LEASE_EXPIRED", "CRASHED",
		},
		"failed with its lease": {
			func(in *installation) { in.failRun("e", &warifuv1.Failure{DueIn: hour, Note: []byte("private")}) },
			&warifuv1.Progress{Attempt: 1, Age: zero, DueIn: hour}, true, "FAILED", "left to expire. The next run is due in 1h.",
		},
		"due before the lease expires": {
			func(in *installation) { in.failRun("e", &warifuv1.Failure{DueIn: durationpb.New(time.Second)}) },
			&warifuv1.Progress{Attempt: 1, Age: zero, DueIn: durationpb.New(time.Second)}, true, "FAILED", "due when that lease expires",
		},
		"a failure is not a crash": {
			func(in *installation) {
				in.failRun("e", &warifuv1.Failure{})
				in.clock.Advance(viewedLease)
				in.loopClaim("e", 0)
			},
			nil, false, "FAILED RUNNING", "started after attempt 1 failed",
		},
		"given up": {
			func(in *installation) { in.failRun("e", &warifuv1.Failure{GiveUp: true, Release: true}) },
			&warifuv1.Progress{Attempt: 1, Age: zero, GivenUp: true}, false, "RELEASED", "given the event up",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := installWithResolver(t)
			c.play(in)
			h := in.historyOf("e")
			for view, rec := range map[string]*warifuv1.ClaimRecord{
				"history": h.GetRecord(),
				"lookup":  orPanic(in.client("acme").Lookup(t.Context(), &warifuv1.LookupRequest{Consumer: "orders", EventId: "e"})).GetRecord(),
				"list":    orPanic(in.adminClient("acme").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{})).GetClaims()[0],
			} {
				if !proto.Equal(rec.GetProgress(), c.progress) || rec.GetFailed() != c.failed {
					t.Errorf("%s: progress %v, failed %v; want %v, %v", view, rec.GetProgress(), rec.GetFailed(), c.progress, c.failed)
				}
			}
			var attempts []string
			for _, e := range h.GetEntries() {
				attempts = append(attempts, strings.TrimPrefix(e.GetAttempt().GetStatus().String(), "ATTEMPT_STATUS_"))
			}
			if strings.Join(attempts, " ") != c.attempts || !strings.Contains(h.GetSummary(), c.summary) {
				t.Errorf("attempts %v, summary %q; want %s, %q", attempts, h.GetSummary(), c.attempts, c.summary)
			}
		})
	}
}

func TestRetryClearsCrashesAndSchedules(t *testing.T) {
	t.Parallel()
	heldBack := []string{"crashed", "failed", "given-up", "waiting"}
	for name, retry := range map[string]func(*installation){
		"one by one": func(in *installation) {
			for _, rec := range orPanic(in.adminClient("acme").ListClaims(in.t.Context(), &warifuv1.ListClaimsRequest{})).GetClaims() {
				orPanic(in.adminClient("acme").ResolveClaim(in.t.Context(), &warifuv1.ResolveClaimRequest{
					Consumer: "orders", EventId: rec.GetEventId(), ExpectedFence: rec.GetFence(), ExpectedState: rec.GetState(),
					Resolution: warifuv1.Resolution_RESOLUTION_RETRY, Reason: "fixed",
				}))
			}
		},
		"in bulk": func(in *installation) {
			orPanic(in.adminClient("acme").ResolveClaims(in.t.Context(), &warifuv1.ResolveClaimsRequest{
				Consumer: "orders", States: []warifuv1.State{warifuv1.State_STATE_RELEASED, warifuv1.State_STATE_IN_PROGRESS},
				Action: warifuv1.BulkAction_BULK_ACTION_RETRY, Reason: "fixed",
			}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := installWithResolver(t)
			in.crashRuns("crashed", 4)
			in.failRun("failed", &warifuv1.Failure{DueIn: durationpb.New(time.Hour)})
			in.failRun("given-up", &warifuv1.Failure{GiveUp: true, Release: true})
			in.failRun("waiting", &warifuv1.Failure{DueIn: durationpb.New(time.Hour), Release: true})
			retry(in)
			retry(in) // changes nothing more

			var audited []string
			for _, e := range orPanic(in.tenantAdmin("acme").ListAudit(t.Context(), &warifuv1.ListAuditRequest{})).GetEntries() {
				if e.GetAction() == "claim.retry" {
					audited = append(audited, strings.TrimPrefix(e.GetTarget(), "orders/"))
				}
			}
			if slices.Sort(audited); !slices.Equal(audited, heldBack) {
				t.Errorf("audited retries = %v, want %v", audited, heldBack)
			}
			for _, event := range heldBack {
				left := in.historyOf(event).GetRecord().GetProgress()
				if res := in.loopClaim(event, 0); left != nil || res.GetDecision() != warifuv1.Decision_DECISION_GRANTED {
					t.Errorf("%s: progress %v, next claim %v; want none and a grant", event, left, res)
				}
			}
		})
	}
}

func TestBulkRetrySkipsAReleasedClaimWithNothingToClear(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	in.mustRelease("orders", "plain", in.mustStart("orders", "plain", attemptA))
	res := orPanic(in.adminClient("acme").ResolveClaims(t.Context(), &warifuv1.ResolveClaimsRequest{
		Consumer: "orders", States: []warifuv1.State{warifuv1.State_STATE_RELEASED}, Action: warifuv1.BulkAction_BULK_ACTION_RETRY, Reason: "r",
	}))
	if res.GetMatched() != 0 {
		t.Errorf("bulk retry = %v, want no match", res)
	}
}
