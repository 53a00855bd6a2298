package consumer_test

import (
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// The loop detects a handler that crashes its worker with two kinds of events of its own. A marker is
// claimed during a run, so its expired lease shows a crash. A crash record stores the verdict.
//
// The store may hold one that was written under HOLD and is in doubt. It must not hold up its message.
// Ordinary event IDs stand in for that here.
func TestCrashMarkerAndRecordInDoubtAreSkipped(t *testing.T) {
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

	if crashed, _, err := consumer.ClaimMarker(t.Context(), client, marker); err != nil || crashed {
		t.Errorf("claimMarker = %v, %v; want no crash and no error", crashed, err)
	}
	if err := consumer.WriteCrashRecord(t.Context(), client, crashRecord, []byte("1")); !consumer.IsRefused(err) {
		t.Errorf("record = %v, want a refusal", err)
	}
}
