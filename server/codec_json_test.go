package server_test

import (
	"encoding/binary"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// postJSON calls a procedure such as "ClaimService/Claim" and checks the status.
func (r *testServer) postJSON(key, procedure, body string, status int) string {
	r.t.Helper()
	w := (&browser{testServer: r}).do(http.MethodPost, "/warifu.v1."+procedure, body,
		"Content-Type", "application/json", "Authorization", "Bearer "+r.keys[key])
	if w.Code != status {
		r.t.Fatalf("%s %s: %d %s, want %d", procedure, body, w.Code, w.Body, status)
	}
	return w.Body.String()
}

// A misspelled filter must be rejected. Ignoring it would forget every claim.
func TestJSONBulkForgetKeepsItsFilter(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read", "resolve"}})
	for _, outcome := range []string{"SUCCEEDED", "REJECTED"} {
		in.postJSON("acme", "ClaimService/Claim",
			fmt.Sprintf(`{"consumer":"c","eventId":%q,"attemptId":%q,"record":{"outcome":"OUTCOME_%[1]s"}}`, outcome, attemptA), http.StatusOK)
	}
	const forget = `{"consumer":"c","states":["STATE_COMPLETED"],"action":"BULK_ACTION_FORGET","reason":"rerun",%s}`
	for _, wrong := range []string{`"outcomes":["FAILED"]`, `"outcome":"REJECTED"`, `"eventId":"REJECTED"`, `"change":{"dryRun":true}`} {
		in.postJSON("acme", "ClaimAdminService/ResolveClaims", fmt.Sprintf(forget, wrong), http.StatusBadRequest)
	}
	in.postJSON("acme", "ClaimAdminService/ResolveClaims", fmt.Sprintf(forget, `"outcomes":["REJECTED"]`), http.StatusOK)
	for event, want := range map[string]string{"SUCCEEDED": "DECISION_DUPLICATE", "REJECTED": "DECISION_GRANTED"} {
		got := in.postJSON("acme", "ClaimService/Claim", fmt.Sprintf(`{"consumer":"c","eventId":%q,"attemptId":%q}`, event, attemptB), http.StatusOK)
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", event, got, want)
		}
	}
}

func TestJSONAcceptsShortEnumsAndRejectsAMisplacedDryRun(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createTenant("acme", map[string][]string{"acme": {"admin:tenant", "read"}})
	in.postJSON("acme", "TenantAdminService/PutConsumer",
		`{"name":"payouts","policy":{"onLeaseLoss":"HOLD","redeliveryWindow":"3600s"},"change":{"reason":"test"}}`, http.StatusOK)
	in.postJSON("acme", "TenantAdminService/DeleteConsumer",
		`{"name":"payouts","dryRun":true,"change":{"reason":"test","expectedVersion":1}}`, http.StatusBadRequest)
	got, err := in.tenantAdmin("acme").GetConsumer(t.Context(), &warifuv1.GetConsumerRequest{Name: "payouts"})
	if err != nil || got.GetConsumer().GetPolicy().GetOnLeaseLoss() != warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD {
		t.Errorf("consumer = %v, %v, want it still there with HOLD", got, err)
	}
}

func TestJSONIsCheckedOnEveryRoute(t *testing.T) {
	t.Parallel()
	b := &browser{testServer: newInstallation(t, withConsole).testServer}
	b.signIn("shop")
	const path = "/warifu.v1.ClaimAdminService/ListClaims"
	key := "Bearer " + b.keys["shop"]
	type route func(body string) *httptest.ResponseRecorder
	post := func(contentType string) route {
		return func(body string) *httptest.ResponseRecorder {
			if strings.Contains(contentType, "grpc") {
				body = string(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(body)))) + body
			}
			return b.do(http.MethodPost, path, body, "Content-Type", contentType, "Authorization", key)
		}
	}
	routes := map[string]route{
		"POST": post("application/json"), "charset": post("application/JSON; charset=UTF-8"),
		"gRPC": post("application/grpc+json"), "gRPC-Web": post("application/grpc-web+json"),
		"GET": func(body string) *httptest.ResponseRecorder {
			return b.do(http.MethodGet, path+"?encoding=json&message="+url.QueryEscape(body), "", "Authorization", key)
		},
		"console": func(body string) *httptest.ResponseRecorder {
			return b.do(http.MethodPost, "/warifu/console/api"+path, body, "Content-Type", "application/json", "Connect-Protocol-Version", "1")
		},
	}
	for name, send := range routes {
		// The first two succeed, and the header names the unknown fields. The last two are
		// rejected, for an unknown enum value and a near miss of pageSize.
		for body, want := range map[string]string{
			`{"states":["in_doubt"]}`: "", `{"colour":1,"x\r\ny":2}`: "colour, x??y", `{"states":["DONE"]}`: "", `{"pageSiz":1}`: "",
		} {
			if got := send(body).Header().Get("Warifu-Unknown-Fields"); got != want {
				t.Errorf("%s %s: header %q, want %q", name, body, got, want)
			}
		}
	}
	scrape := httptest.NewRecorder()
	b.server.MetricsHandler().ServeHTTP(scrape, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	for series, perRoute := range map[string]int{
		`warifu_rpc_unknown_field_requests_total{method="ListClaims"}`:           1,
		`warifu_rpc_requests_total{code="ok",method="ListClaims"}`:               2,
		`warifu_rpc_requests_total{code="invalid_argument",method="ListClaims"}`: 2,
	} {
		if want := fmt.Sprintf("%s %d\n", series, perRoute*len(routes)); !strings.Contains(scrape.Body.String(), want) {
			t.Errorf("metrics lack %s", want)
		}
	}
}
