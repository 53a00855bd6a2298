package server_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
)

const (
	resolveStep = warifuv1.Resolution_RESOLUTION_RESOLVE_STEP
	retryStep   = warifuv1.Resolution_RESOLUTION_RETRY_STEP
	correctStep = warifuv1.Resolution_RESOLUTION_CORRECT_STEP
	// reserved is the result of the step "reserve".
	reserved = `"canary-1"`
)

func (in *installation) reportStep(event string, g *warifuv1.Grant, step *warifuv1.StepReport) {
	in.t.Helper()
	res := orPanic(in.client("acme").Save(in.t.Context(), &warifuv1.SaveRequest{Items: []*warifuv1.SaveItem{{
		Consumer: "orders", EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Steps: []*warifuv1.StepReport{step},
	}}}))
	if res.GetResults()[0].GetSave().GetStatus() != warifuv1.Status_STATUS_OK {
		in.t.Fatalf("Save = %v", res)
	}
}

// halfDone runs an event that finishes the step "reserve", starts the given steps and is released.
func (in *installation) halfDone(event string, open ...string) *warifuv1.Grant {
	in.t.Helper()
	g := in.mustStart("orders", event, attemptA)
	in.reportStep(event, g, &warifuv1.StepReport{Name: "reserve", Status: warifuv1.StepStatus_STEP_STATUS_FINISHED, Result: []byte(reserved)})
	for _, name := range open {
		in.reportStep(event, g, &warifuv1.StepReport{Name: name, Status: warifuv1.StepStatus_STEP_STATUS_STARTED, Number: 1})
	}
	orPanic(in.client("acme").Release(in.t.Context(), &warifuv1.ReleaseRequest{Consumer: "orders", EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence()}))
	return g
}

// stepsOf describes an event's state and steps.
func (in *installation) stepsOf(event string) string {
	r := orPanic(in.client("acme").Lookup(in.t.Context(), &warifuv1.LookupRequest{Consumer: "orders", EventId: event})).GetRecord()
	parts := []string{strings.TrimPrefix(r.GetState().String(), "STATE_")}
	for _, s := range r.GetSteps() {
		parts = append(parts, fmt.Sprintf("%s:%s%s", s.GetName(), strings.TrimPrefix(s.GetStatus().String(), "STEP_STATUS_"), s.GetResult()))
	}
	return strings.Join(parts, " ")
}

func (in *installation) wantSteps(event, want string) {
	in.t.Helper()
	if got := in.stepsOf(event); got != want {
		in.t.Fatalf("%s is %s, want %s", event, got, want)
	}
}

func stepRequest(g *warifuv1.Grant, r warifuv1.Resolution, step, result string) *warifuv1.ResolveClaimRequest {
	return &warifuv1.ResolveClaimRequest{
		Consumer: "orders", EventId: "e", ExpectedFence: g.GetFence(), ExpectedState: warifuv1.State_STATE_IN_DOUBT, Reason: "checked",
		Resolution: r, Step: step, StepResult: []byte(result),
	}
}

func TestOperatorDecidesAboutEachStepOnceAndSeesNoResult(t *testing.T) {
	t.Parallel()
	in, ctx := installWithResolver(t), t.Context()
	g := in.halfDone("e", "charge", "ship")
	var seen []proto.Message
	for _, c := range []struct {
		m    *warifuv1.ResolveClaimRequest
		want string
	}{
		{stepRequest(g, resolveStep, "charge", `"canary-2"`), `IN_DOUBT reserve:FINISHED"canary-1" charge:FINISHED"canary-2" ship:STARTED`},
		{stepRequest(g, correctStep, "reserve", `"canary-3"`), `IN_DOUBT reserve:FINISHED"canary-3" charge:FINISHED"canary-2" ship:STARTED`},
		{stepRequest(g, retryStep, "ship", ""), `RELEASED reserve:FINISHED"canary-3" charge:FINISHED"canary-2" ship:NO_EFFECT`},
	} {
		for range 2 { // the second is a resend
			seen = append(seen, orPanic(in.adminClient("acme").ResolveClaim(ctx, c.m)))
			in.wantSteps("e", c.want)
		}
	}
	log := orPanic(in.tenantAdmin("acme").ListAudit(ctx, &warifuv1.ListAuditRequest{Action: "claim."}))
	seen = append(seen, log, orPanic(in.adminClient("acme").ListClaims(ctx, &warifuv1.ListClaimsRequest{})), in.explainSteps("e"))
	for _, m := range seen {
		// The audit log has records as JSON, in which a result would be base64.
		if text := string(orPanic(proto.Marshal(m))); strings.Contains(text, "canary") || strings.Contains(text, "ImNhbmFyeS") {
			t.Errorf("a step's result is visible in %v", m)
		}
	}
	want := [][2]string{{"claim.retry_step", "ship"}, {"claim.correct_step", "reserve"}, {"claim.resolve_step", "charge"}}
	if len(log.GetEntries()) != len(want) {
		t.Fatalf("audit log = %v, want %v", log, want)
	}
	for i, e := range log.GetEntries() {
		if e.GetAction() != want[i][0] || !strings.Contains(e.GetAfter(), want[i][1]) {
			t.Errorf("audit entry = %v, want %v", e, want[i])
		}
	}
	in.mustDecide("acme", claimRequest("e", attemptB), warifuv1.Decision_DECISION_GRANTED)
}

func (in *installation) explainSteps(event string) *warifuv1.EventHistory {
	history := warifuv1connect.NewHistoryServiceClient(in.connectClient("acme"))
	return orPanic(history.ExplainEvent(in.t.Context(), &warifuv1.ExplainEventRequest{Consumer: "orders", EventId: event})).GetHistories()[0]
}

func TestBadStepResolutionChangesNothing(t *testing.T) {
	t.Parallel()
	const invalid, conflict = warifuv1.Reason_REASON_INVALID_FIELD, warifuv1.Reason_REASON_CONFLICT
	in := installWithResolver(t)
	g := in.halfDone("e", "charge")
	before, room := in.stepsOf("e"), 256<<10-len(reserved)
	complete := func(step string) *warifuv1.ResolveClaimRequest {
		m := stepRequest(g, warifuv1.Resolution_RESOLUTION_COMPLETE, step, "")
		m.Completion = succeeded("")
		return m
	}
	for name, c := range map[string]struct {
		m    *warifuv1.ResolveClaimRequest
		want warifuv1.Reason
	}{
		"not JSON":                {stepRequest(g, resolveStep, "charge", "ch_81"), invalid},
		"not UTF-8":               {stepRequest(g, resolveStep, "charge", "\"\xff\""), invalid},
		"no result":               {stepRequest(g, resolveStep, "charge", ""), invalid},
		"no name":                 {stepRequest(g, resolveStep, "", "1"), invalid},
		"too large":               {stepRequest(g, resolveStep, "charge", strings.Repeat("1", room+1)), invalid},
		"misspelt":                {stepRequest(g, resolveStep, "chrage", "1"), invalid},
		"an unseen result":        {stepRequest(g, resolveStep, "reserve", "1"), conflict},
		"correct an open step":    {stepRequest(g, correctStep, "charge", "1"), conflict},
		"retry a finished step":   {stepRequest(g, retryStep, "reserve", ""), conflict},
		"retry an unknown step":   {stepRequest(g, retryStep, "mail", ""), invalid},
		"retry with a result":     {stepRequest(g, retryStep, "charge", "1"), invalid},
		"complete with a step":    {complete("charge"), invalid},
		"complete without a skip": {complete(""), warifuv1.Reason_REASON_PRECONDITION},
	} {
		_, err := in.adminClient("acme").ResolveClaim(t.Context(), c.m)
		if err == nil || errorInfo(t, err).GetReason() != c.want || in.stepsOf("e") != before {
			t.Fatalf("%s: error %v, want %v and no change", name, err, c.want)
		}
	}
	if log := orPanic(in.tenantAdmin("acme").ListAudit(t.Context(), &warifuv1.ListAuditRequest{Action: "claim."})); len(log.GetEntries()) > 0 {
		t.Errorf("refusals were audited: %v", log)
	}
	largest := strings.Repeat("1", room)
	orPanic(in.adminClient("acme").ResolveClaim(t.Context(), stepRequest(g, resolveStep, "charge", largest)))
	if !strings.HasSuffix(in.stepsOf("e"), largest) {
		t.Error("a result that just fits was not stored")
	}
}

// The action would end the lease, and the next delivery would repeat the step that is running.
func TestStepsOfARunningAttemptCannotBeChanged(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	g := in.mustStart("orders", "e", attemptA)
	in.reportStep("e", g, &warifuv1.StepReport{Name: "reserve", Status: warifuv1.StepStatus_STEP_STATUS_FINISHED, Result: []byte(reserved)})
	in.reportStep("e", g, &warifuv1.StepReport{Name: "charge", Status: warifuv1.StepStatus_STEP_STATUS_STARTED, Number: 1})
	before := in.stepsOf("e")
	for _, m := range []*warifuv1.ResolveClaimRequest{
		stepRequest(g, correctStep, "reserve", "1"), stepRequest(g, resolveStep, "charge", "1"), stepRequest(g, retryStep, "charge", ""),
	} {
		m.ExpectedState = warifuv1.State_STATE_IN_PROGRESS
		_, err := in.adminClient("acme").ResolveClaim(t.Context(), m)
		if err == nil || errorInfo(t, err).GetReason() != warifuv1.Reason_REASON_CONFLICT || in.stepsOf("e") != before {
			t.Fatalf("%v: error %v, want a conflict and no change", m.GetResolution(), err)
		}
	}
}

func TestBulkCompletionNeedsConfirmationToSkipSteps(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	g := in.halfDone("e", "charge")
	for _, m := range []*warifuv1.ResolveClaimsRequest{
		{States: []warifuv1.State{warifuv1.State_STATE_IN_DOUBT}, DryRun: true},
		{Claims: []*warifuv1.ClaimVersion{{EventId: "e", Fence: g.GetFence(), State: warifuv1.State_STATE_IN_DOUBT}}},
	} {
		m.Consumer, m.Action, m.Completion, m.Reason = "orders", warifuv1.BulkAction_BULK_ACTION_COMPLETE, succeeded(""), "all"
		_, err := in.adminClient("acme").ResolveClaims(t.Context(), m)
		mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
		m.SkipSteps = true
		if res := orPanic(in.adminClient("acme").ResolveClaims(t.Context(), m)); res.GetHalfDone()+res.GetChanged() != 1 {
			t.Errorf("ResolveClaims = %v, want the claim counted as half done, or changed", res)
		}
	}
	in.wantSteps("e", "COMPLETED reserve:FINISHED charge:STARTED")
}

func TestClaimFileResolvesAndRetriesSteps(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	in.halfDone("a", "=1;2") // its cell is escaped
	in.halfDone("b", "charge", "ship")
	in.halfDone("c", "charge")
	exported := string(in.decidedFile("acme", "resolve", "retry", "reject"))
	file := strings.Replace(exported, ",1,,,", `,1,"""ch_81""",,`, 1)
	send := func(data string, skip bool, want string) {
		t.Helper()
		in.wantRowStatuses("acme", &warifuv1.ResolveClaimFileRequest{Data: []byte(data), SkipSteps: skip}, want)
	}
	send(exported, true, "INVALID READY READY")
	send(strings.Replace(file, ",charge,", ",chrage,", 1), true, "READY INVALID READY")
	send(file, false, "READY READY INVALID")
	preview := orPanic(in.claimFileClient("acme").ResolveClaimFile(t.Context(), &warifuv1.ResolveClaimFileRequest{Data: []byte(file), Last: true, DryRun: true, SkipSteps: true}))
	if rows := preview.GetRows(); rows[0].GetStep() != "=1;2" || rows[0].GetWarning() != "" || rows[1].GetWarning() == "" || rows[2].GetWarning() == "" {
		t.Errorf("preview = %v, want the step's name, and warnings about the second open step and the skipped ones", rows)
	}
	send(file, true, "CHANGED CHANGED CHANGED")
	in.wantSteps("a", `RELEASED reserve:FINISHED"canary-1" =1;2:FINISHED"ch_81"`)
	in.wantSteps("b", `IN_DOUBT reserve:FINISHED"canary-1" charge:NO_EFFECT ship:STARTED`)
	in.wantSteps("c", "COMPLETED reserve:FINISHED charge:STARTED")

	in.mustDecide("acme", claimRequest("a", attemptB), warifuv1.Decision_DECISION_GRANTED)
	send(file, true, "ALREADY_RESOLVED ALREADY_RESOLVED ALREADY_RESOLVED")
	send(strings.NewReplacer("ch_81", "ch_82", ",charge,", ",reserve,").Replace(file), true, "MOVED_ON MOVED_ON ALREADY_RESOLVED")
}

// Files of 0.2.0 have no step column.
func TestClaimFileWithoutTheStepColumnActsOnWholeEvents(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	in.halfDone("e", "charge")
	old := func(action string) *warifuv1.ResolveClaimFileRequest {
		return &warifuv1.ResolveClaimFileRequest{Data: []byte(strings.NewReplacer(",step,", ",", ",charge,", ",").Replace(string(in.decidedFile("acme", action))))}
	}
	in.wantRowStatuses("acme", old("resolve"), "INVALID")
	in.wantRowStatuses("acme", old("retry"), "CHANGED")
	in.wantSteps("e", `RELEASED reserve:FINISHED"canary-1" charge:NO_EFFECT`)
}

func TestSummarySaysWhatStepsHoldBack(t *testing.T) {
	t.Parallel()
	in := installWithResolver(t)
	want := func(event, text string) {
		t.Helper()
		if got := in.explainSteps(event).GetSummary(); !strings.Contains(got, text) || strings.Contains(got, "HOLD") {
			t.Errorf("summary of %s = %q, want %q, and no HOLD", event, got, text)
		}
	}
	in.halfDone("open", "charge")
	want("open", `Step "charge" is in doubt`)
	g := in.mustStart("orders", "failed", attemptA)
	in.reportStep("failed", g, &warifuv1.StepReport{Name: "charge", Status: warifuv1.StepStatus_STEP_STATUS_STARTED, Number: 1})
	orPanic(in.client("acme").Save(t.Context(), &warifuv1.SaveRequest{Items: []*warifuv1.SaveItem{{
		Consumer: "orders", EventId: "failed", AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Failure: &warifuv1.Failure{GiveUp: true},
	}}}))
	want("failed", "Because a step is open, the claim goes into doubt next.")
	in.halfDone("e")
	want("e", `Step "reserve" has finished, and will not run again. The next delivery is granted.`)
	in.clock.Advance(72 * time.Hour)
	want("e", "goes into doubt next")
	in.mustDecide("acme", claimRequest("e", attemptB), warifuv1.Decision_DECISION_IN_DOUBT)
	want("e", "in doubt because it reached its expiry half done")
}

func TestStepsKeepTheUsageRight(t *testing.T) {
	t.Parallel()
	var quotas *quota.Quotas
	in := installWithResolver(t, withQuotas(t, quota.Limits{}), func(c *server.Config) { quotas = c.Quotas })
	const acme = 4
	want := func(inDoubt int64) {
		t.Helper()
		if got := quotas.Usage(acme, &quota.Limits{}); got.Live != 0 || got.InDoubt != inDoubt {
			t.Errorf("usage = %+v, want no lease and %d in doubt", got, inDoubt)
		}
	}
	g := in.halfDone("e", "charge", "ship")
	quotas.Note(acme, quota.Delta{InDoubt: 1}) // as the lease monitor does
	want(1)
	orPanic(in.adminClient("acme").ResolveClaim(t.Context(), stepRequest(g, resolveStep, "charge", "1")))
	want(1)
	orPanic(in.adminClient("acme").ResolveClaim(t.Context(), stepRequest(g, retryStep, "ship", "")))
	want(0)
}
