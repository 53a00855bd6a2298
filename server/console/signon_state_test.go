package console

import (
	"strings"
	"testing"
	"time"
)

// TestSealedSignOn: whichever server has the secret can go on with it, for its time, and
// nobody can make one up.
func TestSealedSignOn(t *testing.T) {
	t.Parallel()
	box, now := func(secret string) sealer {
		s, err := newSealer(secret, sealsState)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}, time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	p := newSignOnState(now, "before")
	cookie, err := box("s").seal(p)
	if err != nil || strings.Contains(cookie, p.Verifier) {
		t.Fatal(cookie, err)
	}
	for after, want := range map[time.Duration]bool{
		0: true, -time.Minute: true, signOnTimeout - 1: true, signOnTimeout: false, -signOnTimeout: false,
	} {
		if got, err := box("s").open(cookie, now.Add(after)); (err == nil && got == p) != want {
			t.Errorf("after %v: %+v, %v", after, got, err)
		}
	}
	if _, err := box("t").open(cookie, now); err == nil {
		t.Error("another secret opens it")
	}
	for i := range len(cookie) {
		changed := []byte(cookie)
		changed[i] ^= 1
		if got, err := box("s").open(string(changed), now); err == nil && got != p { // the last character has bits of no byte
			t.Fatalf("changed at %d: %+v", i, got)
		}
	}
}
