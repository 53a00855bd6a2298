package cli

import (
	"context"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// historyPages holds responses by "TENANT/CONSUMER/EVENT_ID/PAGE_TOKEN".
type historyPages map[string]*warifuv1.ExplainEventResponse

func (p historyPages) ExplainEvent(_ context.Context, r *warifuv1.ExplainEventRequest) (*warifuv1.ExplainEventResponse, error) {
	if page := p[r.GetTenant()+"/"+r.GetConsumer()+"/"+r.GetEventId()+"/"+r.GetPageToken()]; page != nil {
		return page, nil
	}
	return &warifuv1.ExplainEventResponse{}, nil
}

// The e2e package tests this command against a real server. This test covers what is
// expensive to produce there.
func TestClaimsExplainMergesPagesAndEscapesUntrustedText(t *testing.T) {
	t.Parallel()
	at := timestamppb.New(fakeNow)
	caller := &warifuv1.Caller{KeyId: "k1", KeyName: "ci\tkey", Worker: "pod\x1b[2J", TraceId: "0af7"}
	tooOld := &warifuv1.EventHistory{
		Consumer: "shipping", Summary: "Too old.", Record: &warifuv1.ClaimRecord{State: warifuv1.State_STATE_ABSENT},
		Entries: []*warifuv1.HistoryEntry{{Time: at, Kind: &warifuv1.HistoryEntry_Deliveries{Deliveries: &warifuv1.Deliveries{
			Decision: warifuv1.Decision_DECISION_TOO_OLD, Count: 2, LastTime: at, EventTime: at,
		}}}},
	}
	api := connect.NewServer()
	warifuv1connect.RegisterHistoryServiceHandler(api, historyPages{
		"//e/": {NextPageToken: "2", DeliveriesDroppedUntil: at},
		"//e/2": {NextPageToken: "3", Histories: []*warifuv1.EventHistory{{
			Consumer: "payments", Summary: "Resolved\rby k2.", Truncated: true, Partial: true, Record: &warifuv1.ClaimRecord{State: warifuv1.State_STATE_COMPLETED},
			Entries: []*warifuv1.HistoryEntry{
				{Time: at, Kind: &warifuv1.HistoryEntry_Attempt{Attempt: &warifuv1.Attempt{
					Number: 1, Caller: caller, Status: warifuv1.AttemptStatus_ATTEMPT_STATUS_LEASE_EXPIRED, EndTime: at,
				}}},
				{Time: at, Kind: &warifuv1.HistoryEntry_OperatorAction{OperatorAction: &warifuv1.OperatorAction{
					Verb: warifuv1.OperatorVerb_OPERATOR_VERB_COMPLETE, Actor: "k2", Reason: "paid\nforged line",
				}}},
			},
		}}},
		"//e/3":            {Histories: []*warifuv1.EventHistory{tooOld}},
		"shop/shipping/f/": {Histories: []*warifuv1.EventHistory{tooOld}},
		"//dropped/":       {DeliveriesDroppedUntil: at},
	})
	f := newFakeAPI(t)
	connecthttp.Mount(f.mux, api)

	want := strings.ReplaceAll(`payments: COMPLETED
  "Resolved\rby k2."
  Note: the history is truncated, because the event has too many entries.
  Note: the history is partial, because a server that keeps no history wrote the record.

  NOW  attempt 1: lease expired at NOW
                          worker "pod\x1b[2J", key "ci\tkey" (k1), trace 0af7
  NOW  operator action: complete
                          by k2
                          reason: "paid\nforged line"

shipping: no record
  Too old.

  NOW  2 deliveries: TOO_OLD, latest at NOW
                          event time NOW

Note: the tenant reached its history limit, so duplicates and rejections up to NOW may be missing.
`, "NOW", "2026-11-30T12:00:00Z")
	if got := f.run("claims", "explain", "e"); got.Code != exit.OK || got.Stdout != want {
		t.Errorf("exit code %d, %s\n%s\nwant\n%s", got.Code, got.Stderr, got.Stdout, want)
	}
	var merged struct {
		Histories                             []struct{ Consumer string }
		NextPageToken, DeliveriesDroppedUntil string
	}
	f.run("claims", "explain", "e", "-o", "json").Decode(t, &merged)
	if len(merged.Histories) != 2 || merged.NextPageToken != "" || merged.DeliveriesDroppedUntil == "" {
		t.Errorf("JSON = %+v, want 2 histories, no page token and deliveriesDroppedUntil", merged)
	}
	f.run("claims", "explain", "f", "--tenant", "shop", "--consumer", "shipping").Want(t, exit.OK, "TOO_OLD", "")
	f.run("claims", "explain", "x\x1b").Want(t, exit.NotFound, "", `"x\x1b"`)
	f.run("claims", "explain", "dropped").Want(t, exit.NotFound, "", "2026-11-30T12:00:00Z")
	f.run("claims", "explain").Want(t, exit.Usage, "", "")
}
