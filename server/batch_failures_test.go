package server_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage"
)

// failBatches sends each batch method one invalid item, and three that the store fails.
func failBatches(r *testServer, cause error) {
	r.t.Helper()
	claims, completions, extensions := &warifuv1.BatchClaimRequest{}, &warifuv1.BatchCompleteRequest{}, &warifuv1.ExtendRequest{}
	saves := &warifuv1.SaveRequest{}
	for _, event := range []string{"", "a", "b", "c"} {
		claims.Items = append(claims.Items, claimRequest(event, attemptA))
		completions.Items = append(completions.Items, &warifuv1.CompleteRequest{Consumer: "orders", EventId: event, AttemptId: attemptA, Fence: 1, Completion: succeeded("r")})
		extensions.Items = append(extensions.Items, &warifuv1.ExtendItem{Consumer: "orders", EventId: event, AttemptId: attemptA, Fence: 1})
		saves.Items = append(saves.Items, &warifuv1.SaveItem{Consumer: "orders", EventId: event, AttemptId: attemptA, Fence: 1, Failure: retryInAnHour()})
	}
	r.injectFaults(failEveryCall(cause))
	defer r.injectFaults(nil)
	c, ctx := r.client("shop"), r.t.Context()
	_, claimErr := c.BatchClaim(ctx, claims)
	_, completeErr := c.BatchComplete(ctx, completions)
	_, extendErr := c.Extend(ctx, extensions)
	_, saveErr := c.Save(ctx, saves)
	if err := errors.Join(claimErr, completeErr, extendErr, saveErr); err != nil {
		r.t.Fatalf("batch calls failed as a whole: %v", err)
	}
}

func TestFailedItemsCountAsAFractionOfTheirCall(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	failBatches(r, storage.ErrUnavailable)
	for _, method := range []string{"BatchClaim", "BatchComplete", "Extend", "Save"} {
		// Of each call's four items, three are unavailable and one is invalid.
		for code, want := range map[string]float64{"unavailable": 0.75, "invalid_argument": 0.25} {
			if got := metricValue(t, r, fmt.Sprintf("warifu_rpc_partial_failures_total{code=%q,method=%q}", code, method)); got != want {
				t.Errorf("%s, %s: %v, want %v", method, code, got, want)
			}
		}
	}
}

// Prometheus cannot see the increase that creates a series.
func TestEveryCounterExistsBeforeItsFirstIncrease(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	counters := func() map[string]bool {
		all := map[string]bool{}
		for line := range strings.Lines(scrape(t, in.testServer)) {
			if series, _, _ := strings.Cut(line, " "); strings.Contains(series, "_total") || strings.Contains(series, "_count") {
				all[series] = true
			}
		}
		return all
	}
	before := counters()
	// Exercise many procedures and error paths.
	in.createVictimTenant()
	failBatches(in.testServer, storage.ErrFull)
	in.tenantMetrics("none", "")
	in.post("shop", "Claim", `{"unknown":1}`)
	after := counters()
	maps.DeleteFunc(after, func(series string, _ bool) bool { return before[series] })
	if len(after) > 0 || len(before) == 0 {
		t.Errorf("%d series at the start, and %v appeared later; want none to appear", len(before), slices.Sorted(maps.Keys(after)))
	}
	if got := metricValue(t, in.testServer, "warifu_store_full_refused_total"); got != 12 { // three items in each of four batch calls
		t.Errorf("%v items were refused for a full disk, want 12", got)
	}
}
