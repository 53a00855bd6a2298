package console

import (
	"net/http"
	"testing"
)

// pollSession requests the session and returns its token, which the console rotates when it is due.
// The first use of the new token confirms it, and the old one then expires after rotateGrace.

// Once an API call has used the new token, a late request with the old one must not rotate again.
func TestOldTokenCannotReplaceANewTokenThatIsInUse(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.tokenDueForRotation(t)
	next := r.pollSession(t, token)
	r.now = r.now.Add(rotateGrace)
	if got := r.callAPI(next, asActiveUser).Code; got != http.StatusTeapot {
		t.Fatalf("call with the new token: status %d, want 418 from the API", got)
	}
	r.pollSession(t, token)
	if got := r.callAPI(next, asActiveUser).Code; got != http.StatusTeapot {
		t.Errorf("call with the new token after the old one was used: status %d, want 418 from the API", got)
	}
}

// An open page requests its session only when it loads. Its API calls must therefore be
// enough to confirm the new token.
func TestAPICallsWithTheNewTokenExpireTheOldOne(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.tokenDueForRotation(t)
	next := r.pollSession(t, token)
	writes := r.notes.writes.Load()
	for range 5 {
		r.callAPI(next)
	}
	if n := r.notes.writes.Load() - writes; n != 1 {
		t.Errorf("%d store writes confirmed the new token, want 1", n)
	}
	r.now = r.now.Add(rotateGrace)
	if got := r.callAPI(token).Code; got != http.StatusUnauthorized {
		t.Errorf("call with the old token after the grace period: status %d, want 401", got)
	}
}

// A rotation that is due or unconfirmed needs a store write. If that fails, the session
// stays valid for outageMax, like any other.
func TestPendingRotationDoesNotEndASessionInAnOutage(t *testing.T) {
	t.Parallel()
	for name, rotated := range map[string]bool{"rotation is due": false, "new token is unconfirmed": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t, "")
			token := r.tokenDueForRotation(t)
			if rotated {
				token = r.pollSession(t, token)
			}
			r.notes.down.Store(true)
			for end := r.now.Add(outageMax); r.now.Before(end); r.now = r.now.Add(reloadEvery) {
				if !r.isSignedIn(token) || r.callAPI(token, asActiveUser).Code != http.StatusTeapot {
					t.Fatalf("the session was refused %v before outageMax", end.Sub(r.now))
				}
			}
			if r.callAPI(token).Code != http.StatusServiceUnavailable {
				t.Error("a call after outageMax did not get 503")
			}
		})
	}
}
