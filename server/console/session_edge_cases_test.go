package console

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// Only the race detector can catch a failure here.
func TestConcurrentUseOfASessionIsRaceFree(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	for range 30 {
		other := r.anotherServer(t)
		token, ok := other.console.sessions.secrets.parseToken(r.signIn(t, "viewer"))
		if !ok {
			t.Fatal("a fresh token does not parse")
		}
		var wait sync.WaitGroup
		for range 8 {
			wait.Go(func() {
				if _, err := other.console.sessions.use(t.Context(), &token, r.now, true); err != nil {
					t.Error(err)
				}
			})
		}
		wait.Wait()
	}
}

// Go's base64 decoder skips line breaks, so these texts decode to fewer bytes than their length implies.
func TestTokensWithLineBreaksAreRejectedWithoutAPanic(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.signIn(t, "viewer")
	id, sealed, _ := strings.Cut(token, ".")
	for _, text := range []string{strings.Repeat("\n", len(sealed)), strings.Repeat("A", 40) + strings.Repeat("\r", len(sealed)-40), sealed[:len(sealed)-1] + "\n"} {
		if _, ok := r.console.sessions.secrets.parseToken(id + "." + text); ok {
			t.Errorf("%q was accepted as a token", text)
		}
	}
}

func TestSignOutReachesAServerWhoseClockWasSetBack(t *testing.T) {
	t.Parallel()
	a := newFixture(t, "")
	var back time.Duration
	b := a.anotherServer(t, func(c *Config) { c.Clock = func() time.Time { return a.now.Add(-back) } })
	token := a.signIn(t, "viewer")
	if b.callAPI(token).Code != http.StatusTeapot { // the stub API's response
		t.Fatal("the second server refused a valid session")
	}
	back = time.Hour
	if w := a.do(http.MethodDelete, "/console/session", "", withSession(token)); w.Code != http.StatusNoContent {
		t.Fatalf("sign-out: status %d, want 204", w.Code)
	}
	a.now = a.now.Add(reloadEvery)
	if b.callAPI(token).Code != http.StatusUnauthorized {
		t.Error("the second server did not return 401 after the sign-out")
	}
}
