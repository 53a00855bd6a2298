package consumer

import (
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// An earlier server applies HOLD to markers and verdicts. An ordinary event ID stands in for that.
func TestBookkeepingRecoversFromDoubt(t *testing.T) {
	t.Parallel()
	server := warifutest.NewServer(t)
	server.Consumer("orders", warifutest.Policy{Hold: true})
	client := server.Client()
	marker, verdict := warifu.Event{Consumer: "orders", ID: "marker"}, warifu.Event{Consumer: "orders", ID: "verdict"}
	for _, e := range []warifu.Event{marker, verdict} {
		if _, err := client.Claim(t.Context(), e); err != nil {
			t.Fatal(err)
		}
	}
	server.Clock.Advance(time.Minute)

	crashed, unmark, err := claimMarker(t.Context(), client, marker, true)
	if err != nil || !crashed {
		t.Fatalf("crashed = %v, %v", crashed, err)
	}
	unmark()
	if _, err := (&serviceHandler{client: client}).record(t.Context(), verdict, []byte("1")); err != nil {
		t.Fatal(err)
	}
	m, v := server.Lookup("orders", marker.ID).State, server.Lookup("orders", verdict.ID).State
	if m != warifu.StateReleased || v != warifu.StateCompleted {
		t.Errorf("the marker is %v, and the verdict %v", m, v)
	}
}
