package server_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage"
)

const traceID = "4bf92f3577b34da6a3ce929d0e0e4736"

// installWithHistory adds the tenant "acme", with the keys "acme" and "narrow". The
// latter is limited to the consumer prefix "pay-".
func installWithHistory(t *testing.T) *installation {
	t.Helper()
	index := &struct{ storage.ConsumerIndex }{}
	in := newInstallation(t, func(c *server.Config) { c.Platform.Consumers = index })
	index.ConsumerIndex = in.model
	in.createTenant("acme", nil)
	for name, prefix := range map[string]string{"acme": "", "narrow": "pay-"} {
		key, err := in.tenantAdmin("platform").CreateKey(t.Context(), &warifuv1.CreateKeyRequest{
			Tenant: "acme", Scopes: []string{"claim", "read", "resolve"}, ConsumerPrefix: prefix, Note: name + " key", Change: changeAtVersion(0),
		})
		if err != nil {
			t.Fatal(err)
		}
		in.keys[name] = key.GetSecret()
	}
	return in
}

func (in *installation) explain(key string, m *warifuv1.ExplainEventRequest) (*warifuv1.ExplainEventResponse, error) {
	return warifuv1connect.NewHistoryServiceClient(in.connectClient(key)).ExplainEvent(in.t.Context(), m)
}

// histories returns each consumer's name and entries, or the error's reason and field.
// An attempt is written as number(key,worker,trace)STATUS, and an operator action
// as VERB(key,reason).
func (in *installation) histories(key string, m *warifuv1.ExplainEventRequest) string {
	in.t.Helper()
	res, err := in.explain(key, m)
	if err != nil {
		return strings.TrimSpace(errorInfo(in.t, err).GetReason().String() + " " + errorInfo(in.t, err).GetField())
	}
	var parts []string
	for _, h := range res.GetHistories() {
		parts = append(parts, h.GetConsumer())
		for _, e := range h.GetEntries() {
			if a := e.GetAttempt(); a != nil {
				c := a.GetCaller()
				parts = append(parts, fmt.Sprintf("%d(%s,%s,%s)%s", a.GetNumber(), c.GetKeyName(), c.GetWorker(), c.GetTraceId(),
					strings.TrimPrefix(a.GetStatus().String(), "ATTEMPT_STATUS_")))
			} else if o := e.GetOperatorAction(); o != nil {
				parts = append(parts, fmt.Sprintf("%s(%s,%s)", strings.TrimPrefix(o.GetVerb().String(), "OPERATOR_VERB_"), o.GetKeyName(), o.GetReason()))
			}
		}
	}
	return strings.Join(parts, " ")
}

func claimBy(worker, consumer, eventID string) *warifuv1.ClaimRequest {
	return &warifuv1.ClaimRequest{Consumer: consumer, EventId: eventID, AttemptId: uuid.New().String(), HistoryWorker: worker}
}

func TestExplainEventShowsHistoriesOfVisibleConsumers(t *testing.T) {
	t.Parallel()
	in := installWithHistory(t)
	const granted = warifuv1.Decision_DECISION_GRANTED
	// "inventroy" is a misspelled consumer name, which the search must find too.
	traced := claimBy("w1", "inventroy", "e")
	traced.HistoryTraceId = traceID
	in.mustDecide("acme", traced, granted)
	in.clock.Advance(time.Minute)
	takeover := claimBy("w2", "inventroy", "e")
	takeover.Record = succeeded("secret")
	in.mustDecide("acme", takeover, granted)
	in.mustDecide("narrow", claimBy("w3", "pay-out", "e"), granted)
	in.mustDecide("acme", claimBy("w4", "pay-out", "e2"), granted)
	res, err := in.explain("acme", &warifuv1.ExplainEventRequest{EventId: "e"})
	if err != nil || strings.Contains(res.String(), "secret") {
		t.Fatalf("ExplainEvent = %v, %v, want histories without the result body", res, err)
	}
	record := res.GetHistories()[1].GetRecord()
	if _, err := in.adminClient("acme").ResolveClaim(t.Context(), &warifuv1.ResolveClaimRequest{
		Consumer: "pay-out", EventId: "e", Resolution: warifuv1.Resolution_RESOLUTION_RETRY,
		ExpectedFence: record.GetFence(), ExpectedState: record.GetState(), Reason: "stuck",
	}); err != nil {
		t.Fatal(err)
	}

	type query = warifuv1.ExplainEventRequest
	const typo = "inventroy 1(acme key,w1," + traceID + ")LEASE_EXPIRED 2(acme key,w2,)SUCCEEDED"
	const payOut = "pay-out 1(narrow key,w3,)INTERRUPTED RETRY(acme key,stuck)"
	for _, row := range []struct {
		want, key string // the expected output of histories, and the API key
		m         *query
	}{
		{typo + " " + payOut, "acme", &query{EventId: "e"}},
		{typo + " " + payOut, "platform", &query{EventId: "e", Tenant: "acme"}},
		{typo, "acme", &query{EventId: "e", Consumer: "inventroy"}},
		{payOut, "narrow", &query{EventId: "e"}},
		{payOut, "narrow", &query{EventId: "e", PageToken: "a"}},
		{"", "acme", &query{EventId: "E"}},
		{"", "shop", &query{EventId: "e"}},
		{"", "shop", &query{EventId: "e", Consumer: "inventroy"}},
		{"REASON_NOT_FOUND", "shop", &query{EventId: "e", Tenant: "acme"}},
		{"REASON_INVALID_FIELD consumer", "narrow", &query{EventId: "e", Consumer: "inventroy"}},
		{"REASON_INVALID_FIELD consumer", "acme", &query{EventId: "e", Consumer: "a b"}},
		{"REASON_INVALID_FIELD event_id", "acme", &query{}},
		{"REASON_INVALID_FIELD page_token", "acme", &query{EventId: "e", PageToken: "\x00"}},
		{"REASON_INVALID_FIELD tenant", "platform", &query{EventId: "e"}},
		{"REASON_PERMISSION_DENIED", "claim only", &query{EventId: "e"}},
	} {
		if got := in.histories(row.key, row.m); got != row.want {
			t.Errorf("%s, %v:\n got %s\nwant %s", row.key, row.m, got, row.want)
		}
	}

	in.clock.Advance(400 * 24 * time.Hour)
	if got := in.histories("acme", &query{EventId: "e"}); got != "" {
		t.Errorf("history after the records expired = %s, want none", got)
	}
}

// The search starts at the key's prefix, so only a later name tests the filters.
func TestExplainEventHidesConsumersAfterThePrefix(t *testing.T) {
	t.Parallel()
	in := installWithHistory(t)
	in.causeMismatch("acme", "shipping", "e")
	in.awaitProblems("acme", "shipping/e MISMATCH 1")
	query := &warifuv1.ExplainEventRequest{EventId: "e"}
	if got := in.histories("acme", query); got != "shipping 1(acme key,,)RUNNING" {
		t.Errorf("key without a prefix sees %s, want the running attempt", got)
	}
	if got := in.histories("narrow", query); got != "" {
		t.Errorf("key with the prefix pay- sees %s, want nothing", got)
	}
}

func TestExplainEventPagesListEachConsumerOnce(t *testing.T) {
	t.Parallel()
	in := installWithHistory(t)
	const consumers = 1001 // a page covers 500
	for i := range consumers {
		in.mustDecide("acme", claimBy("", fmt.Sprint("c", i), "e"), warifuv1.Decision_DECISION_GRANTED)
	}
	seen, pages := map[string]int{}, 0
	for m := (&warifuv1.ExplainEventRequest{EventId: "e"}); pages == 0 || m.GetPageToken() != ""; pages++ {
		res, err := in.explain("acme", m)
		if err != nil || pages > 3 {
			t.Fatalf("page %d: %v", pages, err)
		}
		for _, h := range res.GetHistories() {
			if seen[h.GetConsumer()]++; seen[h.GetConsumer()] > 1 {
				t.Errorf("%s is listed twice", h.GetConsumer())
			}
		}
		m.PageToken = res.GetNextPageToken()
	}
	if len(seen) != consumers || pages != 3 {
		t.Errorf("%d consumers on %d pages, want 1001 on 3", len(seen), pages)
	}
}

func TestExplainEventWorksWithoutAConsumerIndex(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.mustGrant(claimBy("w", "orders", "e"))
	if got := in.histories("shop", &warifuv1.ExplainEventRequest{EventId: "e"}); got != "orders 1(,w,)RUNNING" {
		t.Errorf("history = %q, want one running attempt of orders", got)
	}
}

// The trace ID comes from the request, or else from the traceparent header. An empty
// want means that the claim is rejected.
func TestClaimRecordsAValidWorkerAndTraceID(t *testing.T) {
	t.Parallel()
	in := installWithHistory(t)
	for i, row := range []struct{ fields, header, want string }{
		{``, "00-" + traceID + "-00f067aa0ba902b7-01", "c 1(acme key,," + traceID + ")RUNNING"},
		{`,"historyTraceId":"` + strings.ToUpper(traceID) + `"`, "00-" + strings.Repeat("1", 32) + "-00f067aa0ba902b7-01", "c 1(acme key,," + traceID + ")RUNNING"},
		{`,"historyWorker":"<b>"`, "not a header", "c 1(acme key,<b>,)RUNNING"},
		// Released clients may send these names, which were ignored as unknown.
		{`,"traceId":"abc","worker":7,"description":{},"operation":1,"reference":2`, "", "c 1(acme key,,)RUNNING"},
		{`,"historyTraceId":"abc"`, "", ""},
		{`,"historyTraceId":"` + strings.Repeat("g", 32) + `"`, "", ""},
		{`,"historyWorker":"a\u0000"`, "", ""},
		{`,"historyWorker":"` + strings.Repeat("w", 129) + `"`, "", ""},
	} {
		id := fmt.Sprint(i)
		body := `{"consumer":"c","eventId":"` + id + `"` + row.fields + `}`
		req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, warifuv1connect.ClaimServiceClaimProcedure, strings.NewReader(body))
		req.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + in.keys["acme"]}, "Traceparent": {row.header}}
		w := httptest.NewRecorder()
		in.server.Handler().ServeHTTP(w, req)
		if got := in.histories("acme", &warifuv1.ExplainEventRequest{EventId: id}); got != row.want || (w.Code == http.StatusBadRequest) != (row.want == "") {
			t.Errorf("%s: status %d, history %q, want %q", body, w.Code, got, row.want)
		}
	}
}

// A burst of duplicates overflows the buffer in which the server records deliveries for
// histories. Histories that may lack deliveries are marked, but not those of events first
// claimed afterwards.
func TestDroppedDeliveriesDoNotMarkLaterEvents(t *testing.T) {
	t.Parallel()
	in := installWithHistory(t)
	marked := func(event string) bool {
		res, err := in.explain("acme", &warifuv1.ExplainEventRequest{EventId: event})
		if err != nil {
			t.Fatal(err)
		}
		return res.GetDeliveriesDroppedUntil() != nil
	}
	for n := 0; !marked("0-0"); n++ {
		if n == 1000 {
			t.Fatal("the burst dropped no deliveries")
		}
		burst := &warifuv1.BatchClaimRequest{}
		for i := range 500 {
			burst.Items = append(burst.Items, claimBy("", "orders", fmt.Sprint(n, "-", i/2)))
		}
		if _, err := in.client("acme").BatchClaim(t.Context(), burst); err != nil {
			t.Fatal(err)
		}
	}
	in.clock.Advance(time.Second)
	for _, event := range []string{"later", "0-0"} {
		if _, err := in.client("acme").Claim(t.Context(), claimBy("", "mail", event)); err != nil {
			t.Fatal(err)
		}
	}
	for event, want := range map[string]bool{"later": false, "0-0": true, "without a record": true} {
		if got := marked(event); got != want {
			t.Errorf("%s: marked = %v, want %v", event, got, want)
		}
	}
}
