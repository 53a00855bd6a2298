package consumer

import (
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// The loop detects a handler that crashes its worker with two kinds of events of its own. A marker is
// claimed during a run, so its expired lease shows a crash. A crash record stores the verdict.
//
// An earlier server applies HOLD to them, so an expired lease puts them in doubt and blocks ordinary
// claims. Ordinary event IDs stand in for that here.
func TestCrashMarkerAndRecordInDoubtCanStillBeWritten(t *testing.T) {
	t.Parallel()
	server := warifutest.NewServer(t)
	server.Consumer("orders", warifutest.Policy{Hold: true})
	client := server.Client()
	marker, crashRecord := warifu.Event{Consumer: "orders", ID: "marker"}, warifu.Event{Consumer: "orders", ID: "verdict"}
	for _, e := range []warifu.Event{marker, crashRecord} {
		if _, err := client.Claim(t.Context(), e); err != nil {
			t.Fatal(err)
		}
	}
	server.Clock.Advance(time.Minute)

	crashed, unmark, err := claimMarker(t.Context(), client, marker, true) // the event's own lease has expired too
	if err != nil || !crashed {
		t.Fatalf("claimMarker = %v, %v; want it to report a crash", crashed, err)
	}
	unmark()
	if _, err := (&serviceHandler{client: client}).record(t.Context(), crashRecord, []byte("1")); err != nil {
		t.Fatal(err)
	}
	m, v := server.Lookup("orders", marker.ID).State, server.Lookup("orders", crashRecord.ID).State
	if m != warifu.StateReleased || v != warifu.StateCompleted {
		t.Errorf("the marker is %v and the crash record %v, want released and completed", m, v)
	}
}
