package wire

import (
	"encoding/json"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// The SDKs store their own state, such as an election, as events under warifu/. With Hold, or at
// the attempt limit, an expired lease blocks an event until an operator resolves it. The SDKs' events
// are exempt from both. HoldMax is unrelated: it limits how long one attempt may extend its lease.
func TestOnlySDKBookkeepingEventsAreExemptFromHold(t *testing.T) {
	t.Parallel()
	hash := strings.Repeat("a0", 32)
	strict := claim.Policy{Hold: true, AttemptsMax: 3, ResultBytesMax: 7}
	var sdk struct{ Names, Released map[string]string }
	data, err := os.ReadFile("../../../sdk/vectors/consumer/bookkeeping.json")
	if err == nil {
		err = json.Unmarshal(data, &sdk)
	}
	if err != nil || len(sdk.Names) == 0 || len(sdk.Released) == 0 {
		t.Fatalf("the SDK vectors list no event names (error %v)", err)
	}
	cases := map[string]bool{"warifu/crash/order-1": false, "warifu/order/" + hash: false, "x/warifu/crash/" + hash: false, "warifu/crash/" + hash + "0": false}
	maps.Copy(sdk.Names, sdk.Released)
	for _, id := range sdk.Names {
		cases[id] = true
	}
	for id, exempt := range cases {
		want := strict
		if exempt {
			want = claim.Policy{ResultBytesMax: 7}
		}
		if exempt && strings.HasSuffix(id, "/active") {
			want.HoldMax = claim.HoldMaxUnlimited
		}
		if got := policyFor(id, strict); got != want {
			t.Errorf("policy for %s = %+v, want %+v", id, got, want)
		}
	}
}

// Workers elect one of themselves by claiming warifu/crash/HASH/active, and hold it indefinitely.
func TestOnlyTheElectionEventMayBeHeldWithoutLimit(t *testing.T) {
	t.Parallel()
	hash := strings.Repeat("a0", 32)
	for id, want := range map[string]time.Duration{
		"warifu/crash/" + hash + "/active":   claim.HoldMaxUnlimited,
		"warifu/crash/" + hash:               time.Hour,
		"warifu/crash/" + hash + "/active2":  time.Hour,
		"warifu/crash/" + hash + "/inactive": time.Hour,
		"warifu/crash/" + hash + "/1/active": time.Hour,
		"warifu/retry/" + hash + "/active":   time.Hour,
		"warifu/crash/order-1/active":        time.Hour,
		"order-1/active":                     time.Hour,
	} {
		if got := policyFor(id, claim.Policy{HoldMax: time.Hour}).HoldMax; got != want {
			t.Errorf("HoldMax for %s = %v, want %v", id, got, want)
		}
	}
}
