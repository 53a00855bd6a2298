package cli

import (
	"encoding/json"
	"maps"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/server/settle"
)

func (f *fakeAPI) addRuns(tenant string, runs ...settle.ListedRun) {
	details, err := json.Marshal(settle.List{Runs: runs})
	if err != nil {
		f.t.Fatal(err)
	}
	f.mu.findings = append(f.mu.findings, &warifuv1.Finding{Tenant: tenant, Details: string(details)})
}

// Two servers may each have journaled one of the runs, so they can be in different parts.
func TestTwoUnprotectedRunsOfOneEventAreAPossibleRepeat(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	run := func(event, attempt, year, result string) settle.ListedRun {
		return settle.ListedRun{Consumer: "mails", EventID: event, Attempt: attempt, Ran: year + "-01-01T00:00:00Z", Result: result}
	}
	f.addRuns("shop", run("twice", "early", "2020", "UNKNOWN_RUN"), run("once", "listed twice", "2022", "UNKNOWN_RUN"), run("done", "reported", "2022", "UNKNOWN_RUN"))
	f.addRuns("shop", run("twice", "late", "2022", "UNKNOWN_RUN"), run("once", "listed twice", "2022", "UNKNOWN_RUN"),
		run("done", "reported", "2022", "RECORDED"), run("done", "unreported", "2022", "UNKNOWN_RUN"))
	f.addRuns("billing", run("once", "other tenant", "2022", "UNKNOWN_RUN"))
	var runs []struct {
		Attempt string `json:"attempt_id"`
		Result  string `json:"result"`
	}
	f.run("findings", "unprotected", "--from", "2021-01-01T00:00:00Z", "-o", "json").Decode(t, &runs)
	got := map[string]string{}
	for _, r := range runs {
		got[r.Attempt] = r.Result
	}
	want := map[string]string{
		"late": "MAY_RUN_TWICE", "listed twice": "UNKNOWN_RUN", "other tenant": "UNKNOWN_RUN", "reported": "RECORDED", "unreported": "MAY_RUN_TWICE",
	}
	if !maps.Equal(got, want) {
		t.Errorf("results = %v, want %v", got, want)
	}
}

func TestUnprotectedRunsAreListedWithAWarningIfTheirRecheckFailed(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.mu.findings = []*warifuv1.Finding{{
		Details: `{"recheck_failed":true,"runs":[{"consumer":"mails","event_id":"m1","ran_at":"2022-01-01T00:00:00Z","result":"UNKNOWN_RUN"}]}`,
	}}
	f.run("findings", "unprotected").Want(t, exit.OK, "m1", "warning")
}
