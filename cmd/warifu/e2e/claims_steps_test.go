package e2e

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestClaimsCommandsShowAndResolveSteps(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	api := warifuv1connect.NewClaimServiceClient(client.Authorized(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, server.url, server.key))
	for _, event := range []string{"paid", "unpaid", "skipped", "bulk", "filed"} {
		res, err := api.Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "shop", EventId: event, AttemptId: uuid.New().String()})
		if err != nil {
			t.Fatal(err)
		}
		g := res.GetGrant()
		item := &warifuv1.SaveItem{Consumer: "shop", EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Steps: []*warifuv1.StepReport{
			{Name: "reserve", Status: warifuv1.StepStatus_STEP_STATUS_FINISHED, Result: []byte("17")},
			{Name: "charge", Status: warifuv1.StepStatus_STEP_STATUS_STARTED, Number: 1},
		}}
		if _, err := api.Save(t.Context(), &warifuv1.SaveRequest{Items: []*warifuv1.SaveItem{item}}); err != nil {
			t.Fatal(err)
		}
		if _, err := api.Release(t.Context(), &warifuv1.ReleaseRequest{Consumer: "shop", EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence()}); err != nil {
			t.Fatal(err)
		}
	}
	f.warifu("claims", "explain", "paid").Want(t, exit.OK, `Step "charge" is in doubt`, "")
	f.warifu("claims", "explain", "paid").Want(t, exit.OK, "open, started at ", "")
	f.warifu("claims", "list").Want(t, exit.OK, "step charge open, finished: reserve", "")

	for _, c := range []struct {
		command        string
		code           int
		stdout, stderr string
	}{
		{"resolve shop paid", exit.Precondition, "", "--skip-steps"},
		{"resolve shop paid --step= --skip-steps=false", exit.Usage, "", "step"},
		{"retry shop paid --step=", exit.Usage, "", "--step"},
		{"resolve shop paid --step charge --result ch_81", exit.Usage, "", "JSON"},
		{"resolve shop paid --step chrage --result 81", exit.Usage, "", "open steps: charge"},
		{"retry shop paid --step reserve", exit.Conflict, "", "has finished"},
		{"resolve shop paid --step charge --result 81", exit.OK, "source: operator", "will count as finished"},
		{"resolve shop paid --step charge --result 82", exit.OK, "RELEASED", "its result is replaced"},
		{"retry shop unpaid --step charge", exit.OK, "no effect at ", "will run again"},
		{"resolve shop unpaid --unfinished", exit.OK, "COMPLETED", "remaining steps will never run"},
		{"resolve shop skipped --skip-steps", exit.OK, "COMPLETED", "remaining steps will never run"},
		{"resolve-all shop --states IN_DOUBT --prefix bulk", exit.Precondition, "", "--skip-steps"},
		{"resolve-all shop --states IN_DOUBT --prefix bulk --skip-steps", exit.OK, "changed", "half done: 1"},
	} {
		f.warifu(slices.Concat([]string{"claims"}, strings.Fields(c.command), []string{"--reason", "r", "--yes"})...).Want(t, c.code, c.stdout, c.stderr)
	}
	f.warifu("claims", "get", "shop", "paid").Want(t, exit.OK, `source: operator, result: "82"`, "")

	file := []string{"claims", "resolve-file", f.write("doubt.csv", f.warifu("claims", "export").Stdout), "--reason", "r", "--yes", "--default-action"}
	f.warifu(append(file, "reject")...).Want(t, exit.Usage, "", "--skip-steps")
	f.warifu(append(file, "reject", "--skip-steps", "--dry-run")...).Want(t, exit.OK, "", "remaining steps will never run")
	f.warifu(append(file, "retry")...).Want(t, exit.OK, "", "retry step charge of filed")

	// A dry run sends nothing, so the command itself must see the lease.
	if _, err := api.Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "shop", EventId: "running", AttemptId: uuid.New().String()}); err != nil {
		t.Fatal(err)
	}
	f.warifu("claims", "resolve", "shop", "running", "--step", "charge", "--result", "81", "--reason", "r", "--dry-run").Want(t, exit.Conflict, "", "holds the lease")
}
