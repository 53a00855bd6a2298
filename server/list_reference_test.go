package server_test

import (
	"fmt"
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// A reference is a searchable label that the client sends with a claim. The match is exact. A
// completed claim has lost its reference. The key "narrow" sees only consumers with the prefix "pay-".
func TestListClaimsFindsUnfinishedClaimsByReference(t *testing.T) {
	t.Parallel()
	in := installWithHistory(t)
	long := strings.Repeat("€", 1000)
	send := func(consumer, id, reference string, done *warifuv1.Completion) {
		m := claimBy("", consumer, id)
		m.HistoryReference, m.Record = reference, done
		in.mustDecide("acme", m, warifuv1.Decision_DECISION_GRANTED)
	}
	for i := range 30 {
		send("api", fmt.Sprint(i), "", nil)
	}
	send("api", "a", "key", nil)
	send("api", "b", "key", nil)
	send("api", "completed", "key", succeeded("ok"))
	send("api", "longer", "key-2", nil)
	send("api", "long", long, nil)
	send("pay-out", "c", "key", nil)

	type query = warifuv1.ListClaimsRequest
	search := func(key string, q *query) string {
		var ids []string
		for {
			page, err := in.adminClient(key).ListClaims(t.Context(), q)
			if err != nil {
				return errorInfo(t, err).GetReason().String() + " " + errorInfo(t, err).GetField()
			}
			if q.GetPageSize() > 0 && len(page.GetClaims()) > int(q.GetPageSize()) {
				t.Errorf("%v: a page has %d claims, more than its size", q, len(page.GetClaims()))
			}
			for _, r := range page.GetClaims() {
				ids = append(ids, r.GetEventId())
			}
			if q.PageToken = page.GetNextPageToken(); q.GetPageToken() == "" {
				return strings.Join(ids, " ")
			}
		}
	}
	token := orPanic(in.adminClient("acme").ListClaims(t.Context(), &query{Reference: "key", PageSize: 1})).GetNextPageToken()
	for _, row := range []struct {
		want, key string // the event IDs found, or the error's reason and field; the API key
		q         *query
	}{
		{"a b c", "acme", &query{Reference: "key"}},
		{"a b c", "acme", &query{Reference: "key", PageSize: 1}},
		{"a b", "acme", &query{Reference: "key", Consumer: "api"}},
		{"c", "narrow", &query{Reference: "key"}},
		{"long", "acme", &query{Reference: long}},
		{"", "acme", &query{Reference: "KEY"}},
		{"", "acme", &query{Reference: "key", States: []warifuv1.State{warifuv1.State_STATE_IN_DOUBT}}},
		{"REASON_INVALID_FIELD states", "acme", &query{Reference: "key", States: []warifuv1.State{warifuv1.State_STATE_COMPLETED}}},
		{"REASON_INVALID_FIELD outcomes", "acme", &query{Reference: "key", Outcomes: []warifuv1.Outcome{warifuv1.Outcome_OUTCOME_SUCCEEDED}}},
		{"REASON_INVALID_PAGE_TOKEN ", "acme", &query{Reference: "key-2", PageToken: token}},
	} {
		if got := search(row.key, row.q); got != row.want {
			t.Errorf("%v: got %q, want %q", row.q, got, row.want)
		}
	}
	if page := orPanic(in.adminClient("acme").ListClaims(t.Context(), &query{Reference: "key-2", PageSize: 1})); len(page.GetClaims()) != 1 {
		t.Errorf("page of size 1 = %v, want the match, however many records precede it", page)
	}
}
