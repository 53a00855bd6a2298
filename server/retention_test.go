package server_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

func (in *installation) retention(key string) warifuv1connect.RetentionServiceClient {
	return warifuv1connect.NewRetentionServiceClient(in.connectClient(key))
}

func (in *installation) sweeps() warifuv1connect.RetentionAdminServiceClient {
	return warifuv1connect.NewRetentionAdminServiceClient(in.connectClient("platform"))
}

// putOrdersWindow declares "orders" with a redelivery window, and twice that as retention.
func (in *installation) putOrdersWindow(window time.Duration, version int64) *warifuv1.Consumer {
	in.t.Helper()
	res, err := in.tenantAdmin("admin").PutConsumer(in.t.Context(), &warifuv1.PutConsumerRequest{
		Name: "orders", Policy: &warifuv1.ConsumerPolicy{RedeliveryWindow: durationpb.New(window)}, Change: changeAtVersion(version),
	})
	if err != nil {
		in.t.Fatal(err)
	}
	return res.GetConsumer()
}

// installWithShortenedRetention stores three records of "orders" under a retention of
// 48 h, and then shortens the policy's retention to 2 h.
func installWithShortenedRetention(t *testing.T) (*installation, *warifuv1.Consumer) {
	t.Helper()
	in := newInstallation(t)
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}, "admin": {"admin:tenant"}})
	in.putOrdersWindow(24*time.Hour, 0)
	for i := range 3 {
		if _, err := in.client("acme").Claim(t.Context(), claimRequest(fmt.Sprint("e", i), attemptA)); err != nil {
			t.Fatal(err)
		}
	}
	return in, in.putOrdersWindow(time.Hour, 1)
}

// retentionOf returns how long a record is kept from its first claim.
func (in *installation) retentionOf(event string) time.Duration {
	in.t.Helper()
	found, err := in.store.Get(in.t.Context(), []claim.Key{{Tenant: 4, Consumer: "orders", EventID: event}})
	if err != nil {
		in.t.Fatal(err)
	}
	return found[0].Record.ExpiresAt.Sub(found[0].Record.ClaimedAt)
}

// awaitRetention steps the background jobs until the retention job is in a state.
func (in *installation) awaitRetention(want warifuv1.JobState) *warifuv1.RetentionJob {
	in.t.Helper()
	// Counting pauses would not work: other loops can pause often before the job is scheduled.
	timeLeft, cancel := context.WithTimeout(in.t.Context(), poll.Timeout)
	defer cancel()
	for timeLeft.Err() == nil {
		<-in.paused
		res, err := in.retention("admin").GetRetentionJob(in.t.Context(), &warifuv1.GetRetentionJobRequest{Consumer: "orders"})
		if err != nil {
			in.t.Fatal(err)
		}
		if res.GetJob().GetState() == want {
			return res.GetJob()
		}
	}
	in.t.Fatalf("the job did not reach %v", want)
	return nil
}

// Records keep their retention until the job runs. Only one job runs at a time, and
// a resend returns the same job.
func TestApplyRetentionChangesTheRecordsThatItsPreviewCounted(t *testing.T) {
	t.Parallel()
	in, c := installWithShortenedRetention(t)
	ctx, api := t.Context(), in.retention("admin")
	if got := in.retentionOf("e0"); got != 48*time.Hour {
		t.Fatalf("retention before the job = %v, want 48h", got)
	}
	seen, err := api.PreviewRetention(ctx, &warifuv1.PreviewRetentionRequest{Consumer: "orders"})
	if err != nil || seen.GetEffect().GetShorter() != 3 || seen.GetEffect().GetLooked() != 3 || seen.GetVersion() != c.GetVersion() ||
		seen.GetRetention().AsDuration() != 2*time.Hour || seen.GetNextPageToken() != "" {
		t.Fatalf("preview = %v, %v, want 3 of 3 records shortened to 2h", seen, err)
	}
	req := &warifuv1.ApplyRetentionRequest{Consumer: "orders", Change: changeAtVersion(c.GetVersion())}
	req.Change.ChangeId = uuid.New().String()
	stale := &warifuv1.ApplyRetentionRequest{Consumer: "orders", Change: changeAtVersion(c.GetVersion() - 1)}
	_, err = api.ApplyRetention(ctx, stale)
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)
	_, err = api.ApplyRetention(ctx, &warifuv1.ApplyRetentionRequest{Consumer: "orders", Change: changeAtVersion(0)})
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	_, err = api.ApplyRetention(ctx, &warifuv1.ApplyRetentionRequest{Consumer: "nobody", Change: changeAtVersion(1)})
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)
	dry := &warifuv1.ApplyRetentionRequest{Consumer: "orders", Change: &warifuv1.Change{Reason: "r", DryRun: true, ExpectedVersion: c.GetVersion()}}
	if res, err := api.ApplyRetention(ctx, dry); err != nil || res.GetEffect().GetShorter() != 3 || len(res.GetConsequence().GetNotes()) == 0 {
		t.Fatalf("dry run = %v, %v, want 3 shortened and notes", res, err)
	}
	_, err = api.GetRetentionJob(ctx, &warifuv1.GetRetentionJobRequest{Consumer: "orders"})
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)

	started, err := api.ApplyRetention(ctx, req)
	if err != nil || started.GetJob().GetState() != warifuv1.JobState_JOB_STATE_PENDING {
		t.Fatalf("ApplyRetention = %v, %v, want a pending job", started, err)
	}
	if again, err := api.ApplyRetention(ctx, req); err != nil || again.GetJob().GetId() != started.GetJob().GetId() {
		t.Fatalf("resend = %v, %v, want the same job", again, err)
	}
	// A second job is refused. Starting the first raised the consumer's version.
	_, err = api.ApplyRetention(ctx, &warifuv1.ApplyRetentionRequest{Consumer: "orders", Change: changeAtVersion(c.GetVersion() + 1)})
	mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
	in.clock.Advance(11 * time.Second) // the job waits until every server has loaded the policy
	done := in.awaitRetention(warifuv1.JobState_JOB_STATE_DONE)
	if done.GetChanged() != 3 || done.GetLooked() != 3 || in.retentionOf("e1") != 2*time.Hour {
		t.Fatalf("job = %v and retention = %v, want 3 records changed to 2h", done, in.retentionOf("e1"))
	}
	if again, err := api.ApplyRetention(ctx, req); err != nil || again.GetJob().GetId() != started.GetJob().GetId() {
		t.Fatalf("resend after the job finished = %v, %v, want the same job", again, err)
	}
	log, err := in.tenantAdmin("admin").ListAudit(ctx, &warifuv1.ListAuditRequest{PageSize: 1})
	if err != nil || log.GetEntries()[0].GetAction() != "consumer.apply_retention" || log.GetEntries()[0].GetReason() != "a test" {
		t.Errorf("audit log = %v, %v, want consumer.apply_retention with its reason", log, err)
	}
}

// A canceled job cannot be paused or resumed, but a new one can start.
func TestRetentionJobCanBePausedResumedAndCanceled(t *testing.T) {
	t.Parallel()
	in, c := installWithShortenedRetention(t)
	ctx, api := t.Context(), in.retention("admin")
	if _, err := api.ApplyRetention(ctx, &warifuv1.ApplyRetentionRequest{Consumer: "orders", Change: changeAtVersion(c.GetVersion())}); err != nil {
		t.Fatal(err)
	}
	update := func(a warifuv1.RetentionJobAction) (*warifuv1.RetentionJob, error) {
		res, err := api.UpdateRetentionJob(ctx, &warifuv1.UpdateRetentionJobRequest{Consumer: "orders", Action: a, Change: changeAtVersion(0)})
		return res.GetJob(), err
	}
	const pauses, resumes, cancels = warifuv1.RetentionJobAction_RETENTION_JOB_ACTION_PAUSE, warifuv1.RetentionJobAction_RETENTION_JOB_ACTION_RESUME,
		warifuv1.RetentionJobAction_RETENTION_JOB_ACTION_CANCEL
	for range 2 {
		if j, err := update(pauses); err != nil || !j.GetPaused() || j.GetVersion() != 2 {
			t.Fatalf("pause = %v, %v, want paused at version 2", j, err)
		}
	}
	in.clock.Advance(time.Minute)
	for range 10 { // let the background jobs run
		<-in.paused
	}
	if got := in.retentionOf("e0"); got != 48*time.Hour {
		t.Fatalf("retention while the job is paused = %v, want 48h", got)
	}
	_, err := api.UpdateRetentionJob(ctx, &warifuv1.UpdateRetentionJobRequest{Consumer: "orders", Action: cancels, Change: changeAtVersion(1)})
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)
	_, err = update(0)
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	if j, err := update(cancels); err != nil || j.GetState() != warifuv1.JobState_JOB_STATE_CANCELLED || j.GetPaused() {
		t.Fatalf("cancel = %v, %v, want CANCELLED and not paused", j, err)
	}
	for _, a := range []warifuv1.RetentionJobAction{pauses, resumes} {
		_, err = update(a)
		mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
	}
	if _, err := update(cancels); err != nil {
		t.Fatalf("second cancel = %v, want nil", err)
	}
	if _, err := api.ApplyRetention(ctx, &warifuv1.ApplyRetentionRequest{Consumer: "orders", Change: changeAtVersion(c.GetVersion() + 1)}); err != nil {
		t.Fatalf("ApplyRetention after the cancel = %v, want nil", err)
	}
	for _, a := range []warifuv1.RetentionJobAction{pauses, resumes} {
		if j, err := update(a); err != nil || j.GetPaused() != (a == pauses) {
			t.Fatalf("%v = %v, %v, want paused only after PAUSE", a, j, err)
		}
	}
	in.clock.Advance(time.Minute)
	if j := in.awaitRetention(warifuv1.JobState_JOB_STATE_DONE); j.GetChanged() != 3 {
		t.Fatalf("job = %v, want 3 records changed", j)
	}
}

func TestOperatorCanPausePreviewResumeAndRunTheSweep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, checkManualSweep)
}

func checkManualSweep(t *testing.T) {
	in, _ := installWithShortenedRetention(t)
	synctest.Wait() // a pass that began before the pause would delete the records
	ctx, api := t.Context(), in.sweeps()
	if _, err := api.PauseSweep(ctx, &warifuv1.PauseSweepRequest{Change: changeAtVersion(7)}); err == nil {
		t.Fatal("PauseSweep succeeded with a wrong expected version")
	}
	if s, err := api.PauseSweep(ctx, &warifuv1.PauseSweepRequest{Change: &warifuv1.Change{Reason: "r", DryRun: true}}); err != nil || s.GetSweeps().GetPause() != nil {
		t.Fatalf("dry run = %v, %v, want no pause", s, err)
	}
	paused, err := api.PauseSweep(ctx, &warifuv1.PauseSweepRequest{Change: changeAtVersion(0)})
	if err != nil || paused.GetSweeps().GetPause().GetReason() != "a test" || paused.GetSweeps().GetVersion() == 0 {
		t.Fatalf("PauseSweep = %v, %v, want a pause with its reason and version", paused, err)
	}
	// Advance until the sweep, which deletes expired records, may delete all three.
	in.clock.Advance(claim.FromTime(storagetest.Start.Add(48*time.Hour)).Sub(claim.FromTime(in.clock.Now())) + claim.SweepGrace)
	_, err = api.RunSweep(ctx, &warifuv1.RunSweepRequest{})
	mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
	_, err = api.RunSweep(ctx, &warifuv1.RunSweepRequest{TimeMax: durationpb.New(time.Minute)})
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	if p, err := api.PreviewSweep(ctx, &warifuv1.PreviewSweepRequest{}); err != nil || p.GetDue() != 3 || !p.GetComplete() {
		t.Fatalf("preview = %v, %v, want 3 records due", p, err)
	}
	_, err = api.ResumeSweep(ctx, &warifuv1.ResumeSweepRequest{Change: changeAtVersion(paused.GetSweeps().GetVersion() + 1)})
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)
	resumed, err := api.ResumeSweep(ctx, &warifuv1.ResumeSweepRequest{Change: changeAtVersion(paused.GetSweeps().GetVersion())})
	if err != nil || resumed.GetSweeps().GetPause() != nil {
		t.Fatalf("ResumeSweep = %v, %v, want no pause", resumed, err)
	}
	for deleted := int64(0); ; { // a pass in the background may be faster
		run, err := api.RunSweep(ctx, &warifuv1.RunSweepRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if deleted += run.GetDeleted(); run.GetComplete() {
			break
		}
	}
	if n := in.recordsOf(4); n != 0 {
		t.Fatalf("%d records are left, want 0", n)
	}
	now, err := api.GetSweep(ctx, &warifuv1.GetSweepRequest{})
	if err != nil || len(now.GetSweeps().GetShards()) == 0 || now.GetSweeps().GetShards()[0].GetState() == warifuv1.SweepState_SWEEP_STATE_PAUSED {
		t.Fatalf("GetSweep = %v, %v, want shards that are not paused", now, err)
	}
	log, err := in.tenantAdmin("platform").ListAudit(ctx, &warifuv1.ListAuditRequest{PageSize: 2})
	if err != nil || log.GetEntries()[0].GetAction() != "sweep.resume" || log.GetEntries()[1].GetAction() != "sweep.pause" {
		t.Errorf("audit log = %v, %v, want sweep.resume after sweep.pause", log, err)
	}
}
