package console

import (
	"fmt"
	"net/http"
	"testing"
	"time"
)

// The fixture's stub API responds with 418 (StatusTeapot), so that status means an accepted session.

// pollSession requests the session, which may rotate its token. It returns the token to use
// from then on, or "" if the session has ended.
func (r *fixture) pollSession(t *testing.T, token string) string {
	t.Helper()
	w := r.do(http.MethodGet, "/console/session", "", withSession(token))
	switch {
	case w.Code == http.StatusUnauthorized:
		return ""
	case w.Code != http.StatusOK:
		t.Fatalf("session request: %d %s, want 200 or 401", w.Code, w.Body)
	case len(w.Result().Cookies()) == 0:
		return token
	}
	return sessionCookie(t, w)
}

// tokenDueForRotation signs in and keeps the session active for rotateEvery.
func (r *fixture) tokenDueForRotation(t *testing.T) string {
	t.Helper()
	token := r.signIn(t, "viewer")
	for range 3 {
		if r.pollSession(t, token) != token {
			t.Fatal("the token was rotated before rotateEvery")
		}
		r.now = r.now.Add(rotateEvery / 3)
		r.callAPI(token, asActiveUser)
	}
	return token
}

// The grace period starts with the first use of the new token, and lets in-flight calls finish.
func TestOldTokenExpiresAGracePeriodAfterRotation(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.tokenDueForRotation(t)
	next := r.pollSession(t, token)
	if next == token || next == "" {
		t.Fatalf("token after rotateEvery = %q, want a new one", next)
	}
	if r.pollSession(t, token) != token || r.pollSession(t, next) != next {
		t.Fatal("the old or the new token was refused or rotated again, want both accepted as they are")
	}
	r.now = r.now.Add(rotateGrace - time.Second)
	if r.callAPI(token).Code != http.StatusTeapot {
		t.Error("the old token was refused within the grace period")
	}
	r.now = r.now.Add(time.Second)
	if r.callAPI(token, asActiveUser).Code != http.StatusUnauthorized || r.pollSession(t, token) != "" || r.pollSession(t, next) != next {
		t.Error("after the grace period, want the old token refused and the new one accepted")
	}
	r.now = r.now.Add(-rotateGrace - rotateEvery).Add(AbsoluteDefault)
	if r.isSignedIn(next) {
		t.Error("rotation extended the session beyond its absolute lifetime")
	}
}

func TestLostRotationResponseLeadsToAnotherRotation(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.tokenDueForRotation(t)
	lost := r.pollSession(t, token)
	r.now = r.now.Add(rotateGrace)
	r.callAPI(token, asActiveUser)
	again := r.pollSession(t, token)
	if again == token || again == "" || again == lost {
		t.Fatalf("got the tokens %q and then %q for %q, want three different ones", lost, again, token)
	}
	if r.pollSession(t, lost) != "" {
		t.Error("the lost token is still accepted")
	}
	if r.pollSession(t, again) != again || !r.isSignedIn(token) {
		t.Error("the session ended, want both the original and the latest token accepted")
	}
}

func TestOldTokenExpiresOnEveryServerAndRotatesOnlyOnce(t *testing.T) {
	t.Parallel()
	a := newFixture(t, "")
	b := a.anotherServer(t)
	token := a.tokenDueForRotation(t)
	b.callAPI(token, asActiveUser)
	next := a.pollSession(t, token)
	if b.pollSession(t, token) != token { // b sees that a has already rotated it
		t.Fatal("the second server rotated the token again")
	}
	if b.pollSession(t, next) != next || a.pollSession(t, next) != next {
		t.Fatal("a server refused or rotated the new token")
	}
	for end := a.now.Add(rotateGrace + reloadEvery); a.now.Before(end); a.now = a.now.Add(time.Second) {
		for _, r := range []*fixture{a, b} {
			r.callAPI(token, asActiveUser)
			if got := r.pollSession(t, token); got != token && got != "" {
				t.Fatal("the old token was exchanged for another new one")
			}
		}
	}
	for name, r := range map[string]*fixture{"the server that rotated it": a, "another": b, "a new one": a.anotherServer(t)} {
		if r.isSignedIn(token) || r.callAPI(token, asActiveUser).Code != http.StatusUnauthorized || !r.isSignedIn(next) {
			t.Errorf("%s: want the old token refused and the new one accepted", name)
		}
	}
}

// This holds whichever of the session's three successive tokens signs out, even during a rotation.
func TestSignOutEndsAllTokens(t *testing.T) {
	t.Parallel()
	for _, signOutToken := range []string{"the first", "the second", "the third"} {
		for _, during := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, during a rotation: %v", signOutToken, during), func(t *testing.T) {
				t.Parallel()
				a := newFixture(t, "")
				b := a.anotherServer(t)
				tokens := map[string]string{"the first": a.tokenDueForRotation(t)}
				tokens["the second"] = a.pollSession(t, tokens["the first"])
				if a.pollSession(t, tokens["the second"]) == "" {
					t.Fatal("the rotated token was refused")
				}
				a.now = a.now.Add(rotateEvery / 3) // the first token's grace period is over
				// Keep the session active until the second token is due for rotation.
				for range 2 {
					a.callAPI(tokens["the second"], asActiveUser)
					a.now = a.now.Add(rotateEvery / 3)
				}
				a.callAPI(tokens["the second"], asActiveUser)
				b.callAPI(tokens["the second"], asActiveUser)
				signOut := func() {
					if w := b.do(http.MethodDelete, "/console/session", "", withSession(tokens[signOutToken])); w.Code != http.StatusNoContent {
						t.Errorf("sign-out: %d %s, want 204", w.Code, w.Body)
					}
				}
				// The hook signs out between the rotation's read and its write.
				if during && signOutToken != "the third" {
					a.notes.beforeSwap = signOut
				}
				tokens["the third"] = a.pollSession(t, tokens["the second"])
				a.notes.beforeSwap = nil
				if !during || signOutToken == "the third" {
					signOut()
				}
				a.now = a.now.Add(reloadEvery)
				for name, token := range tokens {
					for _, r := range []*fixture{a, b, a.anotherServer(t)} {
						if r.isSignedIn(token) || r.callAPI(token, asActiveUser).Code != http.StatusUnauthorized {
							t.Errorf("%s token is still accepted after the sign-out", name)
						}
					}
				}
			})
		}
	}
}

func TestConcurrentRotationsIssueOnlyOneNewToken(t *testing.T) {
	t.Parallel()
	a := newFixture(t, "")
	b := a.anotherServer(t)
	token := a.tokenDueForRotation(t)
	b.callAPI(token)
	var won string
	a.notes.beforeSwap = func() {
		a.notes.beforeSwap = nil
		won = b.pollSession(t, token)
	}
	if lost := a.pollSession(t, token); lost != token || won == token || won == "" {
		t.Fatalf("the winner has %q and the loser %q, want a new token and the old one", won, lost)
	}
	if a.pollSession(t, won) != won || b.pollSession(t, won) != won {
		t.Error("a server refused or rotated the new token")
	}
}

func TestSessionLifetimeFollowsStoreTimeDespiteClockSkew(t *testing.T) {
	t.Parallel()
	a := newFixture(t, "")
	behind := func(by time.Duration) func(*Config) {
		return func(c *Config) { c.Clock = func() time.Time { return a.now.Add(-by) } }
	}
	servers := []*fixture{a, a.anotherServer(t, behind(20*time.Minute)), a.anotherServer(t, behind(-20*time.Minute))}
	token := servers[1].signIn(t, "viewer")
	start := a.now
	for a.now.Before(start.Add(AbsoluteDefault)) {
		for i, r := range servers {
			if next := r.pollSession(t, token); next == "" {
				t.Fatalf("server %d ended the session early, after %v", i, a.now.Sub(start))
			} else if r.pollSession(t, next) == next {
				token = next
			}
			r.callAPI(token, asActiveUser)
		}
		a.now = a.now.Add(IdleDefault - renewEvery)
	}
	a.now = start.Add(AbsoluteDefault)
	for i, r := range servers {
		if r.isSignedIn(token) {
			t.Errorf("server %d accepts the session beyond its absolute lifetime", i)
		}
	}
}
