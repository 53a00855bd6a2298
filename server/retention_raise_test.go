package server_test

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// installWithRecord stores the event "e" of "orders" under a retention of 48 h.
func installWithRecord(t *testing.T) *installation {
	t.Helper()
	in := newInstallation(t)
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}, "admin": {"admin:tenant"}})
	req := claimRequest("e", attemptA)
	req.Record = succeeded("paid")
	if _, err := in.client("acme").Claim(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	return in
}

func TestRedeliveryWithinARaisedWindowIsADuplicate(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, windows := range map[string][]time.Duration{
		"declared with a longer window": {5 * day},
		"raised":                        {day, 5 * day},
		"raised and then lowered":       {9 * day, 5 * day},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := installWithRecord(t)
			for version, window := range windows {
				in.putOrdersWindow(window, int64(version))
				in.clock.Advance(time.Second) // jobs are ordered by their creation time
			}
			in.clock.Advance(time.Minute)
			in.awaitRetention(warifuv1.JobState_JOB_STATE_DONE)
			in.clock.Advance(4 * day)
			res, err := in.client("acme").Claim(t.Context(), claimRequest("e", attemptB))
			if err != nil || res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE {
				t.Errorf("claim after 4 days = %v, %v; want DUPLICATE", res, err)
			}
		})
	}
}

// Only a confirmed ApplyRetention may shorten a record, and it need not wait for the automatic job.
func TestRaisedRetentionShortensNoRecordUntilItIsApplied(t *testing.T) {
	t.Parallel()
	for applied, want := range map[bool]time.Duration{false: 48 * time.Hour, true: 4 * time.Hour} {
		in := installWithRecord(t)
		in.putOrdersWindow(time.Hour, 0)
		c := in.putOrdersWindow(2*time.Hour, 1)
		if applied {
			in.clock.Advance(time.Second) // jobs are ordered by their creation time
			req := &warifuv1.ApplyRetentionRequest{Consumer: "orders", Change: changeAtVersion(c.GetVersion())}
			if _, err := in.retention("admin").ApplyRetention(t.Context(), req); err != nil {
				t.Fatal(err)
			}
		}
		in.clock.Advance(time.Minute)
		in.awaitRetention(warifuv1.JobState_JOB_STATE_DONE)
		if got := in.retentionOf("e"); got != want {
			t.Errorf("applied = %v: retention = %v, want %v", applied, got, want)
		}
	}
}

func TestDryRunOfARaisedRetentionStartsNoJob(t *testing.T) {
	t.Parallel()
	in := installWithRecord(t)
	put := &warifuv1.PutConsumerRequest{Name: "orders", Policy: &warifuv1.ConsumerPolicy{RedeliveryWindow: durationpb.New(100 * time.Hour)}}
	if refused := in.dryRun("admin", put); len(refused) > 0 {
		t.Errorf("refused %v, want none", refused)
	}
	_, err := in.retention("admin").GetRetentionJob(t.Context(), &warifuv1.GetRetentionJobRequest{Consumer: "orders"})
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)
}
