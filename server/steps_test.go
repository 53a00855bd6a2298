package server_test

import (
	"fmt"
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/claim"
)

const (
	stepStarted  = warifuv1.StepStatus_STEP_STATUS_STARTED
	stepFinished = warifuv1.StepStatus_STEP_STATUS_FINISHED
	stepNoEffect = warifuv1.StepStatus_STEP_STATUS_NO_EFFECT
)

func stepsItem(g *warifuv1.Grant, steps ...*warifuv1.StepReport) *warifuv1.SaveItem {
	item := saveItem(g, nil)
	item.Steps = steps
	return item
}

func TestInvalidStepIsRefusedAndNamesItsField(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	g := r.claimWithGate("shop", nil, decisionGranted).GetGrant()
	var all []*warifuv1.StepReport
	for i := range claim.StepsMax {
		all = append(all, &warifuv1.StepReport{Name: fmt.Sprint(i), Status: stepFinished})
	}
	r.mustSave("shop", stepsItem(g, all...), warifuv1.State_STATE_IN_PROGRESS)
	const tooLarge = warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE
	for _, row := range []struct {
		field string
		step  *warifuv1.StepReport
	}{
		{"steps", &warifuv1.StepReport{Name: "one more", Status: stepFinished}},
		{"steps[1].name", all[0]},
		{"steps[1].name", &warifuv1.StepReport{Status: stepFinished}},
		{"steps[1].name", &warifuv1.StepReport{Name: "a\tb", Status: stepFinished}},
		{"steps[1].name", &warifuv1.StepReport{Name: strings.Repeat("x", claim.StepNameBytesMax+1), Status: stepFinished}},
		{"steps[1].status", &warifuv1.StepReport{Name: "a"}},
		{"steps[1].status", &warifuv1.StepReport{Name: "a", Status: 9}},
		{"steps[1].number", &warifuv1.StepReport{Name: "a", Status: stepStarted}},
		{"steps[1].result", &warifuv1.StepReport{Name: "a", Status: stepNoEffect, Number: 1, Result: []byte("1")}},
		{"steps[1].result", &warifuv1.StepReport{Name: "a", Status: stepFinished, Result: []byte("1"), ResultOmitted: tooLarge}},
		{"steps[1].result_omitted", &warifuv1.StepReport{Name: "a", Status: stepFinished, ResultOmitted: tooLarge + 1}},
	} {
		info := r.save("shop", stepsItem(g, all[0], row.step)).GetError().GetInfo()
		if info.GetReason() != warifuv1.Reason_REASON_INVALID_FIELD || info.GetField() != "items[0]."+row.field || !info.GetNotApplied() {
			t.Errorf("got %v, want INVALID_FIELD for %s", info, row.field)
		}
	}
}

// The failure comes first in the request, and would otherwise find the step still open.
func TestStepsOfARequestAreSavedBeforeItsFailures(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	g := r.claimWithGate("shop", nil, decisionGranted).GetGrant()
	r.mustSave("shop", stepsItem(g, &warifuv1.StepReport{Name: "a", Status: stepStarted, Number: 1}), warifuv1.State_STATE_IN_PROGRESS)
	res, err := r.client("shop").Save(t.Context(), &warifuv1.SaveRequest{Items: []*warifuv1.SaveItem{
		saveItem(g, retryInAnHour()), stepsItem(g, &warifuv1.StepReport{Name: "a", Status: stepNoEffect, Number: 1}),
		stepsItem(g, &warifuv1.StepReport{Name: "a", Status: stepStarted, Number: 1}), // a delayed resend
	}})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, result := range res.GetResults() {
		got = append(got, fmt.Sprint(result.GetSave().GetStatus(), " ", result.GetSave().GetState()))
	}
	if want := "STATUS_OK STATE_RELEASED, STATUS_OK STATE_IN_PROGRESS, STATUS_STALE STATE_IN_PROGRESS"; strings.Join(got, ", ") != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestGrantUnderAnAliasNamesTheConsumerOfItsRecord(t *testing.T) {
	t.Parallel()
	r := newAliasFixture(t)
	r.mustRename("old", "new")
	for consumer, want := range map[string]string{"old": "", "new": "old"} {
		res, err := r.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: consumer, EventId: consumer, AttemptId: attemptA})
		if err != nil || res.GetRecordConsumer() != want {
			t.Errorf("claim as %s = %v, %v; want the record's consumer %q", consumer, res, err, want)
		}
	}
}
