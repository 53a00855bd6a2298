package console

import (
	"strings"
	"testing"
	"time"
)

// Any server that has the secret can continue a sign-on, even if its clock is slightly behind.
func TestSignOnStateOpensOnlyUnmodifiedInTimeWithItsSecret(t *testing.T) {
	t.Parallel()
	sealerFor, now := func(secret string) sealer {
		s, err := newSealer(secret, sealsState)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}, time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	state := newSignOnState(now, "before")
	cookie, err := sealerFor("s").seal(state)
	if err != nil || strings.Contains(cookie, state.Verifier) {
		t.Fatalf("seal = %q, %v; want a cookie that hides the verifier", cookie, err)
	}
	for after, want := range map[time.Duration]bool{
		0: true, -time.Minute: true, signOnTimeout - 1: true, signOnTimeout: false, -signOnTimeout: false,
	} {
		if got, err := sealerFor("s").open(cookie, now.Add(after)); (err == nil && got == state) != want {
			t.Errorf("after %v: open = %+v, %v; want success = %v", after, got, err, want)
		}
	}
	if _, err := sealerFor("t").open(cookie, now); err == nil {
		t.Error("the cookie opens with another secret")
	}
	for i := range len(cookie) {
		changed := []byte(cookie)
		changed[i] ^= 1
		if got, err := sealerFor("s").open(string(changed), now); err == nil && got != state { // the last base64 character has unused bits
			t.Fatalf("with character %d changed, the cookie opens to a different state: %+v", i, got)
		}
	}
}
