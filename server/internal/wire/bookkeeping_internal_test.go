package wire

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/warifu/warifu/storage/claim"
)

func TestOnlyBookkeepingEventsLoseHold(t *testing.T) {
	t.Parallel()
	hash := strings.Repeat("a0", 32)
	strict := claim.Policy{Hold: true, AttemptsMax: 3, ResultBytesMax: 7}
	var sdk struct{ Names map[string]string }
	data, err := os.ReadFile("../../../sdk/vectors/consumer/bookkeeping.json")
	if err == nil {
		err = json.Unmarshal(data, &sdk)
	}
	if err != nil || len(sdk.Names) == 0 {
		t.Fatalf("no names: %v", err)
	}
	cases := map[string]bool{"warifu/crash/order-1": false, "warifu/order/" + hash: false, "x/warifu/crash/" + hash: false, "warifu/crash/" + hash + "0": false}
	for _, id := range sdk.Names {
		cases[id] = true
	}
	for id, exempt := range cases {
		want := strict
		if exempt {
			want = claim.Policy{ResultBytesMax: 7}
		}
		if got := policyFor(id, strict); got != want {
			t.Errorf("%s: %+v", id, got)
		}
	}
}
