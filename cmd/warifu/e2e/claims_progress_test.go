package e2e

import (
	"net/http"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestClaimsCommandsShowAndClearProgress(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	api := warifuv1connect.NewClaimServiceClient(client.Authorized(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, server.url, server.key))
	claim := func(event string, lease time.Duration, crashesMax uint32) *warifuv1.Grant {
		t.Helper()
		res, err := api.Claim(t.Context(), &warifuv1.ClaimRequest{
			Consumer: "loop", EventId: event, AttemptId: uuid.New().String(), Gate: &warifuv1.Gate{CrashesMax: crashesMax},
			Lease: durationpb.New(lease), Wait: durationpb.New(5 * time.Second),
		})
		if err != nil || res.GetGrant() == nil {
			t.Fatalf("claim of %s = %v, %v; want a grant", event, res, err)
		}
		return res.GetGrant()
	}
	later := durationpb.New(time.Hour)
	for event, failure := range map[string]*warifuv1.Failure{
		"failed": {DueIn: later}, "waiting": {DueIn: later, Release: true}, "given-up": {GiveUp: true, Release: true},
	} {
		g := claim(event, time.Minute, 0)
		item := &warifuv1.SaveItem{Consumer: "loop", EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Failure: failure}
		if _, err := api.Save(t.Context(), &warifuv1.SaveRequest{Items: []*warifuv1.SaveItem{item}}); err != nil {
			t.Fatal(err)
		}
	}
	claim("expired", time.Second, 0)
	claim("crashed", time.Second, 0)
	claim("crashed", time.Minute, 1) // waits until both leases have expired
	election := "warifu/crash/" + strings.Repeat("a0", 32) + "/active"
	claim(election, time.Minute, 0)

	f.warifu("claims", "explain", "failed").Want(t, exit.OK, "attempt 1: failed", "")
	f.warifu("claims", "explain", "crashed").Want(t, exit.OK, "1 crash", "")
	f.warifu("claims", "explain", "waiting").Want(t, exit.OK, "next run is due in", "")
	f.warifu("claims", "explain", "failed").Want(t, exit.OK, "IN_PROGRESS (failed)", "")
	f.warifu("claims", "get", "loop", "given-up").Want(t, exit.OK, "none (given up)", "")
	f.warifu("claims", "get", "loop", "crashed").Want(t, exit.OK, "crashes", "")
	list := f.warifu("claims", "list", "--consumer", "loop")
	list.Want(t, exit.OK, "failed, next run: in ", "")
	if strings.Contains(list.Stdout, election) {
		t.Errorf("the list shows a bookkeeping record:\n%s", list.Stdout)
	}
	f.warifu("claims", "get", "loop", election).Want(t, exit.OK, election, "")
	f.warifu("claims", "get", "loop", election, "--tenant", "dev", "--api-key-file", f.path(operatorKeyFile)).Want(t, exit.OK, election, "")

	f.warifu("claims", "retry", "loop", "expired", "--dry-run").Want(t, exit.OK, "", "without a report")
	f.warifu("claims", "retry", "loop", "crashed", "--dry-run").Want(t, exit.OK, "", "a worker holds the lease")
	f.warifu("claims", "retry", "loop", "given-up", "--reason", "fixed", "--yes").Want(t, exit.OK, "RELEASED", "clears the event's crashes")
	f.warifu("claims", "retry", "loop", "given-up", "--reason", "fixed", "--yes").Want(t, exit.OK, "RELEASED", "no schedule to clear")
	f.warifu("claims", "retry", "loop", "failed", "--reason", "fixed", "--yes").Want(t, exit.OK, "RELEASED", "the attempt has failed")
	var counts struct{ Changed int }
	if f.warifu("claims", "retry-all", "loop", "--states", "RELEASED", "--reason", "fixed", "--yes", "-o", "json").Decode(t, &counts); counts.Changed != 1 {
		t.Errorf("retry-all changed %d claims, want only the one that waits", counts.Changed)
	}
	for _, event := range []string{"failed", "waiting", "given-up"} {
		claim(event, time.Minute, 0)
	}
}
