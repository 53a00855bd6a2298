package cli

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// fakePlans returns one fixed plan and records the last request. A plan recommends a redelivery window
// and a retention for a consumer, from the delays of the redeliveries that the server has seen.
type fakePlans struct {
	warifuv1connect.UnimplementedPlanServiceHandler
	lastRequest atomic.Pointer[warifuv1.PlanRetentionRequest]
	plan        *warifuv1.PlanRetentionResponse
	err         error
}

func (f *fakePlans) PlanRetention(_ context.Context, m *warifuv1.PlanRetentionRequest) (*warifuv1.PlanRetentionResponse, error) {
	f.lastRequest.Store(m)
	return f.plan, f.err
}

func newFakeWithPlans(t *testing.T) (*fakeAPI, *fakePlans) {
	t.Helper()
	span := durationpb.New
	plans := &fakePlans{plan: &warifuv1.PlanRetentionResponse{
		Consumer: "orders", Declared: true, Verdict: warifuv1.RetentionVerdict_RETENTION_VERDICT_LENGTHEN, Why: "because",
		Window: span(4 * time.Hour), Retention: span(8 * time.Hour), RecommendedWindow: span(5 * time.Hour), RecommendedRetention: span(10 * time.Hour),
		Notes: []string{"mind this"},
		Redeliveries: &warifuv1.Redeliveries{
			Since: timestamppb.New(fakeNow), Shared: true, Total: 7, P50: span(2 * time.Second), P99: span(time.Minute), P999: span(time.Hour),
			Oldest: span(5 * time.Hour), AfterWindow: 1, TooOld: 2, TooOldBeyond: span(time.Hour), TooOldForThePast: 3,
			Buckets: []*warifuv1.RedeliveryBucket{{UpTo: span(2 * time.Second), Count: 6}, {Count: 1}},
		},
	}}
	f := newFakeAPI(t)
	api := connect.NewServer()
	warifuv1connect.RegisterPlanServiceHandler(api, plans)
	connecthttp.Mount(f.mux, api)
	return f, plans
}

func TestPlanRetentionPrintsTheServersRecommendation(t *testing.T) {
	t.Parallel()
	f, plans := newFakeWithPlans(t)
	got := f.run("plan", "retention", "orders", "--tenant", "shop", "--upstream-window", "1d")
	// Each line shows fields of the fake's plan. A pair of durations is the current and the recommended value.
	for _, line := range []string{
		"verdict LENGTHEN because", "redelivery window 4h 5h", "retention 8h 10h", "redeliveries 7 since 2026-11-30T12:00:00Z, counted by all servers",
		"99.9 % within 1h", "longest delay 5h", "after the window 1", "too old 2", "too old by up to 1h", "too old (earlier limit) 3", "under 2s 6", "longer 1", "note: mind this",
	} {
		if !strings.Contains(strings.Join(strings.Fields(got.Stdout), " "), line) {
			t.Errorf("no %q in\n%s%s", line, got.Stdout, got.Stderr)
		}
	}
	if m := plans.lastRequest.Load(); m.GetConsumer() != "orders" || m.GetTenant() != "shop" || m.GetUpstream().GetDuration().AsDuration() != 24*time.Hour {
		t.Errorf("request = %v, want orders of shop with an upstream window of 24h", m)
	}
	f.run("plan", "retention", "orders", "-o", "json").Want(t, exit.OK, `"afterWindow": "1"`, "")
	if m := plans.lastRequest.Load(); m.GetUpstream() != nil {
		t.Errorf("request = %v, want no upstream window without the flag", m)
	}
	f.run("plan", "retention", "orders", "-o", "yaml").Want(t, exit.OK, "verdict: RETENTION_VERDICT_LENGTHEN", "")
}

func TestPlanRetentionExplainsMissingDataAndErrors(t *testing.T) {
	t.Parallel()
	f, plans := newFakeWithPlans(t)
	// Without Shared, only one server's counts are known.
	plans.plan.Redeliveries.Shared, plans.plan.Declared = false, false
	f.run("plan", "retention", "orders").Want(t, exit.OK, "by this server since it started", "")
	plans.plan.Redeliveries = nil
	f.run("plan", "retention", "orders").Want(t, exit.OK, "no redeliveries were observed", "")
	f.run("plan", "retention", "orders").Want(t, exit.OK, "not declared", "")
	plans.err = apiError(warifuv1.Reason_REASON_NOT_FOUND)
	f.run("plan", "retention", "orders").Want(t, exit.NotFound, "", "refused")
	f.run("plan", "retention").Want(t, exit.Usage, "", "accepts 1 arg")
	f.run("plan", "retention", "orders", "--upstream-window", "soon").Want(t, exit.Usage, "", "not a duration")
	f.run("plan", "retention", "orders", "-o", "xml").Want(t, exit.Usage, "", "--output")
}
