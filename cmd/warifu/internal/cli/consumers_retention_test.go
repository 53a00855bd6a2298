package cli

import (
	"context"
	"errors"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// fakeRetention has one job. The job applies a consumer's changed retention to its existing records.
type fakeRetention struct {
	warifuv1connect.UnimplementedRetentionServiceHandler
	job *warifuv1.RetentionJob
}

func (f *fakeRetention) GetRetentionJob(context.Context, *warifuv1.GetRetentionJobRequest) (*warifuv1.GetRetentionJobResponse, error) {
	return &warifuv1.GetRetentionJobResponse{Job: f.job}, nil
}

// PreviewRetention fails on the second page, so a command that counts all records fails.
func (*fakeRetention) PreviewRetention(_ context.Context, m *warifuv1.PreviewRetentionRequest) (*warifuv1.PreviewRetentionResponse, error) {
	if m.GetPageToken() != "" {
		return nil, errors.New("a second page was read")
	}
	return &warifuv1.PreviewRetentionResponse{Version: 7, NextPageToken: "more"}, nil
}

func (f *fakeRetention) ApplyRetention(_ context.Context, m *warifuv1.ApplyRetentionRequest) (*warifuv1.ApplyRetentionResponse, error) {
	if !m.GetChange().GetDryRun() {
		f.job = &warifuv1.RetentionJob{Version: m.GetChange().GetExpectedVersion()}
	}
	return &warifuv1.ApplyRetentionResponse{Job: f.job}, nil
}

// --no-count skips counting the affected records, so the command cannot tell that the change is harmless.
func TestApplyRetentionWithoutCountNeedsConfirmation(t *testing.T) {
	t.Parallel()
	fake := &fakeRetention{}
	f := newFakeAPI(t)
	api := connect.NewServer()
	warifuv1connect.RegisterRetentionServiceHandler(api, fake)
	connecthttp.Mount(f.mux, api)
	args := []string{"consumers", "apply-retention", "orders", "--no-count", "--reason", "r"}
	f.runAtTerminal("no\n", args...).Want(t, exit.Declined, "", "not counted")
	if fake.job != nil {
		t.Fatal("the job started without a confirmation")
	}
	f.runAtTerminal("orders\n", args...).Want(t, exit.OK, "state", "")
	if fake.job.GetVersion() != 7 {
		t.Errorf("the job expects version %d of the consumer, want 7", fake.job.GetVersion())
	}
}

// Scripts rely on the exit code alone. --wait fails on a paused job instead of hanging.
func TestApplyRetentionWaitFailsUnlessTheJobIsDone(t *testing.T) {
	t.Parallel()
	fake := &fakeRetention{}
	f := newFakeAPI(t)
	api := connect.NewServer()
	warifuv1connect.RegisterRetentionServiceHandler(api, fake)
	connecthttp.Mount(f.mux, api)
	statusArgs := []string{"consumers", "apply-retention", "orders", "--status"}
	for _, row := range []struct {
		job    *warifuv1.RetentionJob
		code   int
		stderr string
	}{
		{&warifuv1.RetentionJob{State: warifuv1.JobState_JOB_STATE_DONE}, exit.OK, ""},
		{&warifuv1.RetentionJob{State: warifuv1.JobState_JOB_STATE_FAILED, Error: "the policy has changed"}, exit.Failed, "FAILED: the policy has changed"},
		{&warifuv1.RetentionJob{State: warifuv1.JobState_JOB_STATE_CANCELLED}, exit.Failed, "CANCELLED"},
		{&warifuv1.RetentionJob{State: warifuv1.JobState_JOB_STATE_PENDING, Paused: true}, exit.Failed, "--resume"},
		{&warifuv1.RetentionJob{State: warifuv1.JobState_JOB_STATE_RUNNING, Paused: true}, exit.Failed, "--resume"},
	} {
		fake.job = row.job
		f.run(append(statusArgs, "--wait")...).Want(t, row.code, "state", row.stderr)
		f.run(statusArgs...).Want(t, exit.OK, "state", "")
	}
	f.run("consumers", "apply-retention", "orders", "--wait", "--pause", "--reason", "r").Want(t, exit.Usage, "", "wait")
	f.run("consumers", "apply-retention", "orders", "--wait", "--cancel", "--reason", "r").Want(t, exit.Usage, "", "wait")
}
