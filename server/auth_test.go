package server_test

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// httpResponse is everything that a client receives.
type httpResponse struct {
	status int
	header http.Header
	body   string
}

func (a httpResponse) String() string {
	var b strings.Builder
	fmt.Fprintln(&b, a.status)
	for _, k := range slices.Sorted(maps.Keys(a.header)) {
		fmt.Fprintln(&b, k, a.header[k])
	}
	return b.String() + a.body
}

// claimWithAuthorization sends a claim with a fixed request ID.
func (r *testServer) claimWithAuthorization(authorization string) httpResponse {
	req := httptest.NewRequestWithContext(r.t.Context(), http.MethodPost, "/warifu.v1.ClaimService/Claim",
		strings.NewReader(`{"consumer":"orders","eventId":"e","attemptId":"`+attemptA+`"}`))
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("X-Request-Id", "fixed")
	if authorization != "" {
		req.Header.Set("Authorization", authorization)
	}
	w := httptest.NewRecorder()
	r.server.Handler().ServeHTTP(w, req)
	return httpResponse{w.Code, w.Header(), w.Body.String()}
}

// The responses are equal byte for byte, and the store is not called.
func TestEveryInvalidCredentialGetsTheSame401(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	good := r.keys["shop"]
	parts := strings.Split(good, "_")
	unknownKey, _ := tenant.NewKey("test")
	otherSecret, _ := tenant.NewKey("test")
	mixed := strings.Join([]string{parts[0], parts[1], parts[2], strings.Split(otherSecret, "_")[3]}, "_")
	rows := map[string]string{
		"missing":         "",
		"no scheme":       good,
		"other scheme":    "Basic " + good,
		"empty":           "Bearer ",
		"unknown":         "Bearer " + unknownKey,
		"wrong secret":    "Bearer " + withChecksum(mixed),
		"wrong checksum":  "Bearer " + good[:len(good)-1] + string('0'+(good[len(good)-1]-'0'+1)%2),
		"revoked":         "Bearer " + r.keys["revoked"],
		"expired":         "Bearer " + r.keys["expired"],
		"with space":      "Bearer " + good + " ",
		"twice":           "Bearer Bearer " + good,
		"long":            "Bearer " + strings.Repeat("wf_", 5000),
		"not UTF-8":       "Bearer \xff\xfe",
		"truncated":       "Bearer " + good[:len(good)-9],
		"upper-case":      "Bearer " + strings.ToUpper(good),
		"two credentials": "Bearer " + good + "," + good,
	}
	want := r.claimWithAuthorization("").String()
	for name, authorization := range rows {
		if got := r.claimWithAuthorization(authorization).String(); got != want {
			t.Errorf("%s:\n%s\nwant\n%s", name, got, want)
		}
	}
	if !strings.Contains(want, "401") || !strings.Contains(want, "unauthenticated") || !strings.Contains(want, "Bearer") {
		t.Errorf("response = %s, want 401 unauthenticated with a Bearer challenge", want)
	}
	if n := r.store.Trips(); n != 0 {
		t.Errorf("%d store calls, want 0", n)
	}
	for _, scheme := range []string{"Bearer ", "bearer ", "BEARER "} {
		if got := r.claimWithAuthorization(scheme + good); got.status != http.StatusOK {
			t.Errorf("%q with a valid key: %v, want 200", scheme, got)
		}
	}
}

func TestKeyChangesTakeEffectOnTheNextCall(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	if got := r.claimWithAuthorization("Bearer " + r.keys["shop"]).status; got != http.StatusOK {
		t.Fatalf("valid key: status %d, want 200", got)
	}
	r.clock.Set(storagetest.Start.Add(-1000)) // the key "expired" expires at Start
	if got := r.claimWithAuthorization("Bearer " + r.keys["expired"]).status; got != http.StatusOK {
		t.Errorf("key just before its expiry: status %d, want 200", got)
	}
	empty, err := tenant.NewTable(nil)
	if err != nil {
		t.Fatal(err)
	}
	r.dir.Swap(empty)
	if got := r.claimWithAuthorization("Bearer " + r.keys["shop"]).status; got != http.StatusUnauthorized {
		t.Errorf("removed key: status %d, want 401", got)
	}
	r.dir.Swap(r.table)
	if got := r.claimWithAuthorization("Bearer " + r.keys["shop"]).status; got != http.StatusOK {
		t.Errorf("restored key: status %d, want 200", got)
	}
}

// scopeOf repeats each procedure's required scope on purpose, so that a change must
// be made in both places.
var scopeOf = map[string]string{
	"EraseEvent": "admin:tenant", "ExplainEvent": "read", "ListProblems": "read", "GetTraffic": "read",
	"ListMonthlyUsage": "admin:platform", "GetInstallationStatus": "admin:platform",
	"Claim": "claim", "BatchClaim": "claim", "Complete": "claim", "BatchComplete": "claim", "Extend": "claim", "Release": "claim", "Save": "claim",
	"Reconcile": "claim", "GetPolicy": "claim", "Lookup": "read", "ListClaims": "read", "ResolveClaim": "resolve", "ForgetClaim": "resolve", "ResolveClaims": "resolve",
	"AssignClaim": "resolve", "ListAssignments": "read", "ExportClaimFile": "read", "ResolveClaimFile": "resolve",
	"GetWebhook": "admin:tenant", "PutWebhook": "admin:tenant", "DeleteWebhook": "admin:tenant", "TestWebhook": "admin:tenant",
	"AddAlias": "admin:tenant", "RemoveAlias": "admin:tenant", "DryRunChanges": "admin:tenant",
	"PutConsumer": "admin:tenant", "GetConsumer": "admin:tenant", "ListConsumers": "admin:tenant", "DeleteConsumer": "admin:tenant",
	"CreateKey": "admin:tenant", "RotateKey": "admin:tenant", "RevokeKey": "admin:tenant", "ListKeys": "admin:tenant", "GetUsage": "admin:tenant",
	"ListAudit": "admin:tenant", "ListFindings": "admin:tenant", "UpdateFinding": "admin:tenant", "RotateDataKey": "admin:tenant",
	"ShredResults": "admin:tenant", "CreateTenant": "admin:platform", "GetTenant": "admin:platform", "ListTenants": "admin:platform",
	"UpdateTenant": "admin:platform", "SuspendTenant": "admin:platform", "ResumeTenant": "admin:platform", "DeleteTenant": "admin:platform",
	"ListJobs": "admin:platform", "PlanWindow": "read", "PlanSize": "read", "PlanRetention": "read", "PlanCapacity": "read", "GetOverview": "read", "ListServers": "admin:platform", "ListRepeats": "read",
	"PutGroupBinding": "admin:tenant", "DeleteGroupBinding": "admin:tenant", "ListGroupBindings": "admin:tenant",
	"ListSessions": "admin:tenant", "EndSessions": "admin:tenant",
	"GetClock": "admin:platform", "ConfirmClock": "admin:platform", "RepairClock": "admin:platform",
	"GetRestore": "admin:platform", "MarkRestored": "admin:platform", "AcceptRestore": "admin:platform",
	"StartBackup": "admin:platform", "ListBackups": "admin:platform", "DeleteBackup": "admin:platform",
	"PreviewRetention": "admin:tenant", "ApplyRetention": "admin:tenant", "GetRetentionJob": "admin:tenant", "UpdateRetentionJob": "admin:tenant",
	"GetSweep": "admin:platform", "PauseSweep": "admin:platform", "ResumeSweep": "admin:platform", "RunSweep": "admin:platform", "PreviewSweep": "admin:platform",
}

// Platform keys cannot use the claim service, whatever their scopes.
func TestScopesAllowOnlyTheirOwnProcedures(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	keys := map[string][]string{}
	for _, scope := range []string{"claim", "read", "resolve", "admin:tenant"} {
		keys[scope] = []string{scope}
	}
	in.createTenant("acme", keys)
	in.keys["admin:platform"] = in.platformKey("admin:platform")
	in.keys["platform, all"] = in.platformKey("claim", "read", "resolve", "admin:tenant", "admin:platform")
	seen := 0
	for spec := range in.server.Connect().Specs() {
		service, method, _ := strings.Cut(strings.TrimPrefix(spec.Procedure, "/"), "/")
		if !strings.HasPrefix(service, "warifu.") {
			continue
		}
		seen++
		for _, key := range []string{"claim", "read", "resolve", "admin:tenant", "admin:platform", "platform, all"} {
			allowed := scopeOf[method] == key || key == "platform, all" && service != "warifu.v1.ClaimService" ||
				key == "admin:platform" && (method == "GetTraffic" || method == "GetOverview" || method == "DryRunChanges")
			req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, spec.Procedure, strings.NewReader("{}"))
			req.Header.Set("Content-Type", "application/json")
			req.Header.Set("Authorization", "Bearer "+in.keys[key])
			w := httptest.NewRecorder()
			in.server.Handler().ServeHTTP(w, req)
			if got := w.Code != http.StatusForbidden; got != allowed {
				t.Errorf("%s with %q: status %d, want allowed = %v", method, key, w.Code, allowed)
			}
			if !allowed && !strings.Contains(w.Body.String(), "permission_denied") {
				t.Errorf("%s: body = %s, want permission_denied", method, w.Body)
			}
		}
	}
	if seen != len(scopeOf) {
		t.Errorf("the server has %d procedures, but scopeOf lists %d", seen, len(scopeOf))
	}
}

// The tenant "other" gets the same responses for the events of "shop" as for an
// event ID that was never used.
func TestAnotherTenantsEventsLookAbsent(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	for _, id := range []string{"live", "done", "released"} {
		g := r.mustGrant(claimRequest(id, attemptA))
		switch id {
		case "done":
			r.mustComplete(id, g, succeeded("secret"))
		case "released":
			if _, err := r.client("shop").Release(t.Context(), &warifuv1.ReleaseRequest{Consumer: "orders", EventId: id, AttemptId: attemptA, Fence: g.GetFence()}); err != nil {
				t.Fatal(err)
			}
		}
	}
	fence := r.mustGrant(claimRequest("live", attemptA)).GetFence()
	// In the request bodies below, % stands for the event ID.
	unusedResponse := func(method, body string) string {
		_, want := r.post("other", method, strings.ReplaceAll(body, "%", "nobody"))
		return compactJSON(t, strings.ReplaceAll(want, "nobody", "%"))
	}
	owner := fmt.Sprintf(`{"consumer":"orders","eventId":"%%","attemptId":%q,"fence":%d`, attemptA, fence)
	calls := map[string]string{
		"Lookup":   `{"consumer":"orders","eventId":"%"}`,
		"Complete": owner + `,"completion":{"outcome":"OUTCOME_SUCCEEDED"}}`,
		"Release":  owner + "}",
		"Extend":   `{"items":[` + owner + `}]}`,
		"Save":     `{"items":[` + owner + `,"failure":{"release":true}}]}`,
		"Claim":    fmt.Sprintf(`{"consumer":"orders","eventId":"%%","attemptId":%q}`, attemptA),
	}
	for _, method := range []string{"Lookup", "Complete", "Release", "Extend", "Save", "Claim"} {
		want := unusedResponse(method, calls[method])
		for _, id := range []string{"live", "done", "released"} {
			_, got := r.post("other", method, strings.ReplaceAll(calls[method], "%", id))
			if got = compactJSON(t, strings.ReplaceAll(got, `"`+id+`"`, `"%"`)); got != want {
				t.Errorf("%s of %s returns\n%s\nbut for an unused ID\n%s", method, id, got, want)
			}
		}
	}
	list, err := r.adminClient("other").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{})
	if err != nil || len(list.GetClaims()) != 4 { // "other" claimed the three IDs and the unused one
		t.Errorf("list = %v, %v, want the tenant's own 4 claims", list, err)
	}
	// The calls of "other" changed nothing for "shop".
	res, err := r.client("shop").Claim(t.Context(), claimRequest("done", attemptB))
	if err != nil || string(res.GetResult().GetResult()) != "secret" {
		t.Errorf("shop's own event = %v, %v, want its stored result", res, err)
	}
}

func TestListClaimsPagesFiltersAndRejectsForeignTokens(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	var g *warifuv1.Grant
	for _, id := range []string{"a1", "a2", "a3", "b1"} {
		g = r.mustGrant(claimRequest(id, attemptA))
		if id == "a2" {
			r.mustComplete(id, g, succeeded("body"))
		}
	}
	if _, err := r.client("other").Claim(t.Context(), claimRequest("a9", attemptA)); err != nil {
		t.Fatal(err)
	}
	admin := r.adminClient("shop")
	list := func(m *warifuv1.ListClaimsRequest) (ids []string, res *warifuv1.ListClaimsResponse) {
		t.Helper()
		res, err := admin.ListClaims(t.Context(), m)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range res.GetClaims() {
			ids = append(ids, c.GetEventId())
			if len(c.GetResult().GetResult()) != 0 {
				t.Errorf("the list includes the result body of %s", c.GetEventId())
			}
		}
		return ids, res
	}
	all := func(m *warifuv1.ListClaimsRequest) (ids []string) {
		for {
			page, res := list(m)
			ids = append(ids, page...)
			if m.PageToken = res.GetNextPageToken(); m.PageToken == "" {
				return ids
			}
		}
	}
	if got := fmt.Sprint(all(&warifuv1.ListClaimsRequest{PageSize: 1})); got != "[a1 a2 a3 b1]" {
		t.Errorf("pages of 1: %s, want [a1 a2 a3 b1]", got)
	}
	if got := fmt.Sprint(all(&warifuv1.ListClaimsRequest{Consumer: "orders", EventIdPrefix: "a"})); got != "[a1 a2 a3]" {
		t.Errorf("by prefix: %s, want [a1 a2 a3]", got)
	}
	if got := fmt.Sprint(all(&warifuv1.ListClaimsRequest{States: []warifuv1.State{warifuv1.State_STATE_COMPLETED}})); got != "[a2]" {
		t.Errorf("by state: %s, want [a2]", got)
	}
	if _, err := r.client("shop").Release(t.Context(), &warifuv1.ReleaseRequest{Consumer: "orders", EventId: "b1", AttemptId: attemptA, Fence: g.GetFence()}); err != nil {
		t.Fatal(err)
	}
	r.mustComplete("b1", r.mustGrant(claimRequest("b1", attemptB)), &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_REJECTED})
	for want, m := range map[string]*warifuv1.ListClaimsRequest{
		"[a2]":    {Outcomes: []warifuv1.Outcome{warifuv1.Outcome_OUTCOME_SUCCEEDED}},
		"[a2 b1]": {Outcomes: []warifuv1.Outcome{warifuv1.Outcome_OUTCOME_REJECTED, warifuv1.Outcome_OUTCOME_SUCCEEDED}, PageSize: 1},
		"[b1]":    {AttemptsMin: 2},
		"[]":      {AttemptsMin: 2, Outcomes: []warifuv1.Outcome{warifuv1.Outcome_OUTCOME_SUCCEEDED}},
	} {
		if got := fmt.Sprint(all(m)); got != want {
			t.Errorf("%v: %s, want %s", m, got, want)
		}
	}
	// The store skips what does not match, so the call reads one page.
	for i := range 12 {
		r.mustGrant(claimRequest(fmt.Sprintf("c%02d", i), attemptA))
	}
	rare := &warifuv1.ListClaimsRequest{Outcomes: []warifuv1.Outcome{warifuv1.Outcome_OUTCOME_SUCCEEDED}, PageSize: 1}
	r.store.Reset()
	if got := all(rare); fmt.Sprint(got) != "[a2]" || r.store.Calls(storagetest.ListPage) != 1 {
		t.Errorf("got %v in %d store calls, want [a2] in 1", got, r.store.Calls(storagetest.ListPage))
	}
	_, res := list(&warifuv1.ListClaimsRequest{Consumer: "orders", PageSize: 1})
	token := res.GetNextPageToken()
	flipped := []byte(token)
	flipped[len(flipped)-2] ^= 1
	badTokens := map[string]struct {
		key string
		m   *warifuv1.ListClaimsRequest
	}{
		"of another tenant":    {"other", &warifuv1.ListClaimsRequest{Consumer: "orders", PageToken: token}},
		"of another consumer":  {"shop", &warifuv1.ListClaimsRequest{Consumer: "open", PageToken: token}},
		"of no consumer":       {"shop", &warifuv1.ListClaimsRequest{PageToken: token}},
		"of another prefix":    {"shop", &warifuv1.ListClaimsRequest{Consumer: "orders", EventIdPrefix: "a", PageToken: token}},
		"of other states":      {"shop", &warifuv1.ListClaimsRequest{Consumer: "orders", States: []warifuv1.State{warifuv1.State_STATE_COMPLETED}, PageToken: token}},
		"of other outcomes":    {"shop", &warifuv1.ListClaimsRequest{Consumer: "orders", Outcomes: []warifuv1.Outcome{1}, PageToken: token}},
		"of other attempts":    {"shop", &warifuv1.ListClaimsRequest{Consumer: "orders", AttemptsMin: 1, PageToken: token}},
		"with a bit flipped":   {"shop", &warifuv1.ListClaimsRequest{Consumer: "orders", PageToken: string(flipped)}},
		"made up":              {"shop", &warifuv1.ListClaimsRequest{Consumer: "orders", PageToken: "bWFkZSB1cA"}},
		"not base64":           {"shop", &warifuv1.ListClaimsRequest{Consumer: "orders", PageToken: "%%%"}},
		"far too long":         {"shop", &warifuv1.ListClaimsRequest{Consumer: "orders", PageToken: strings.Repeat("A", 1<<16)}},
		"truncated to its MAC": {"shop", &warifuv1.ListClaimsRequest{Consumer: "orders", PageToken: token[:22]}},
	}
	r.store.Reset()
	for name, row := range badTokens {
		_, err := r.adminClient(row.key).ListClaims(t.Context(), row.m)
		if connect.CodeOf(err) != connect.CodeInvalidArgument || errorInfo(t, err).GetReason() != warifuv1.Reason_REASON_INVALID_PAGE_TOKEN {
			t.Errorf("a token %s: %v, want INVALID_PAGE_TOKEN", name, err)
		}
	}
	if n := r.store.Calls(storagetest.ListPage); n != 0 {
		t.Errorf("%d store calls with invalid tokens, want 0", n)
	}
	// A token is not bound to the page size.
	if ids, _ := list(&warifuv1.ListClaimsRequest{Consumer: "orders", PageSize: 3, PageToken: token}); fmt.Sprint(ids) != "[a2 a3 b1]" {
		t.Errorf("with another page size: %v, want [a2 a3 b1]", ids)
	}
	r.clock.Advance(claim.RetentionDefault) // expired claims are hidden even before the sweep
	if ids, _ := list(&warifuv1.ListClaimsRequest{}); len(ids) != 0 {
		t.Errorf("expired claims are listed: %v", ids)
	}
}
