package wire

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/storage/claim"
)

func TestOnlyBookkeepingEventsLoseHold(t *testing.T) {
	t.Parallel()
	hash := strings.Repeat("a0", 32)
	strict := claim.Policy{Hold: true, AttemptsMax: 3, ResultBytesMax: 7}
	for id, exempt := range map[string]bool{
		"warifu/crash/" + hash: true, "warifu/crash/" + hash + "/tried": true, "warifu/retry/" + hash + "/12": true, "warifu/reuse/" + hash[:32]: true,
		"warifu/crash/order-1": false, "warifu/order/" + hash: false, "x/warifu/crash/" + hash: false, "warifu/crash/" + hash + "0": false,
	} {
		want := strict
		if exempt {
			want = claim.Policy{ResultBytesMax: 7}
		}
		if got := policyFor(id, strict); got != want {
			t.Errorf("%s: %+v", id, got)
		}
	}
}
