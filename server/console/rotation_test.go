package console

import (
	"fmt"
	"net/http"
	"testing"
	"time"
)

// look asks for the session, and returns the token that it goes on with; "" where it is
// over.
func (r *rig) look(t *testing.T, token string) string {
	t.Helper()
	w := r.do(http.MethodGet, "/console/session", "", cookie(token))
	switch {
	case w.Code == http.StatusUnauthorized:
		return ""
	case w.Code != http.StatusOK:
		t.Fatalf("%d %s", w.Code, w.Body)
	case len(w.Result().Cookies()) == 0:
		return token
	}
	return cookieOf(t, w)
}

// grown is a token that is old enough for another one to follow it.
func (r *rig) grown(t *testing.T) string {
	t.Helper()
	token := r.signIn(t, "viewer")
	for range 3 {
		if r.look(t, token) != token {
			t.Fatal("it was rotated early")
		}
		r.now = r.now.Add(rotateEvery / 3)
		r.call(token, there)
	}
	return token
}

// TestRotation: a session that goes on gets another token, and when that is used the one
// before ends, but for calls that are under way.
func TestRotation(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.grown(t)
	next := r.look(t, token)
	if next == token || next == "" {
		t.Fatalf("it is not rotated: %q", next)
	}
	if r.look(t, token) != token || r.look(t, next) != next {
		t.Fatal("calls that are under way are cut off, or a third token is given")
	}
	r.now = r.now.Add(rotateGrace - time.Second)
	if r.call(token).Code != http.StatusTeapot {
		t.Error("within its grace the token before is over")
	}
	r.now = r.now.Add(time.Second)
	if r.call(token, there).Code != http.StatusUnauthorized || r.look(t, token) != "" || r.look(t, next) != next {
		t.Error("the token before is good still, or the new one is not")
	}
	r.now = r.now.Add(-rotateGrace - rotateEvery).Add(AbsoluteDefault)
	if r.lives(next) {
		t.Error("another token has made the session longer")
	}
}

// TestALostToken: an answer with another token that never arrives signs nobody out, and
// the session gets one again.
func TestALostToken(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.grown(t)
	lost := r.look(t, token)
	r.now = r.now.Add(rotateGrace)
	r.call(token, there)
	again := r.look(t, token)
	if again == token || again == "" || again == lost {
		t.Fatalf("it gets %q, then %q, for %q", lost, again, token)
	}
	if r.look(t, lost) != "" {
		t.Error("the lost one is good still")
	}
	if r.look(t, again) != again || !r.lives(token) {
		t.Error("it was signed out")
	}
}

// TestRotationAtManyServers: nothing makes the token before live on, at no server, and it
// gets nobody a third one.
func TestRotationAtManyServers(t *testing.T) {
	t.Parallel()
	a := setup(t, "")
	b := a.second(t)
	token := a.grown(t)
	b.call(token, there)
	next := a.look(t, token)
	if b.look(t, token) != token { // it knows by now what the other has given out
		t.Fatal("two tokens were given out")
	}
	if b.look(t, next) != next || a.look(t, next) != next {
		t.Fatal("the new token is not good everywhere")
	}
	for end := a.now.Add(rotateGrace + reloadEvery); a.now.Before(end); a.now = a.now.Add(time.Second) {
		for _, r := range []*rig{a, b} {
			r.call(token, there)
			if got := r.look(t, token); got != token && got != "" {
				t.Fatal("the token before got another one")
			}
		}
	}
	for name, r := range map[string]*rig{"the server that rotated it": a, "another": b, "a new one": a.second(t)} {
		if r.lives(token) || r.call(token, there).Code != http.StatusUnauthorized || !r.lives(next) {
			t.Errorf("%s: the token before is good still, or the new one is not", name)
		}
	}
}

// TestSignOutEndsAllTokens: whichever token signs out, and whenever it does, no token of
// the session is good after it.
func TestSignOutEndsAllTokens(t *testing.T) {
	t.Parallel()
	for _, by := range []string{"the first", "the second", "the third"} {
		for _, during := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, during a rotation: %v", by, during), func(t *testing.T) {
				t.Parallel()
				a := setup(t, "")
				b := a.second(t)
				tokens := map[string]string{"the first": a.grown(t)}
				tokens["the second"] = a.look(t, tokens["the first"])
				if a.look(t, tokens["the second"]) == "" {
					t.Fatal("it is not rotated")
				}
				a.now = a.now.Add(rotateEvery / 3) // the grace of the first is over
				for range 2 {
					a.call(tokens["the second"], there)
					a.now = a.now.Add(rotateEvery / 3)
				}
				a.call(tokens["the second"], there)
				b.call(tokens["the second"], there)
				out := func() {
					if w := b.do(http.MethodDelete, "/console/session", "", cookie(tokens[by])); w.Code != http.StatusNoContent {
						t.Errorf("%d %s", w.Code, w.Body)
					}
				}
				if during && by != "the third" {
					a.notes.before = out
				}
				tokens["the third"] = a.look(t, tokens["the second"])
				a.notes.before = nil
				if !during || by == "the third" {
					out()
				}
				a.now = a.now.Add(reloadEvery)
				for name, token := range tokens {
					for _, r := range []*rig{a, b, a.second(t)} {
						if r.lives(token) || r.call(token, there).Code != http.StatusUnauthorized {
							t.Errorf("%s is good still", name)
						}
					}
				}
			})
		}
	}
}

// TestTwoRotationsAtOnce: one of them gets a token, and the other goes on as it is.
func TestTwoRotationsAtOnce(t *testing.T) {
	t.Parallel()
	a := setup(t, "")
	b := a.second(t)
	token := a.grown(t)
	b.call(token)
	var won string
	a.notes.before = func() {
		a.notes.before = nil
		won = b.look(t, token)
	}
	if lost := a.look(t, token); lost != token || won == token || won == "" {
		t.Fatalf("one has %q, the other %q", won, lost)
	}
	if a.look(t, won) != won || b.look(t, won) != won {
		t.Error("the token that was given out is not good")
	}
}

// TestClocksOfServers: a session ends by the store's clock, whatever those of servers say.
func TestClocksOfServers(t *testing.T) {
	t.Parallel()
	a := setup(t, "")
	behind := func(by time.Duration) func(*Config) {
		return func(c *Config) { c.Clock = func() time.Time { return a.now.Add(-by) } }
	}
	all := []*rig{a, a.second(t, behind(20*time.Minute)), a.second(t, behind(-20*time.Minute))}
	token := all[1].signIn(t, "viewer")
	began := a.now
	for a.now.Before(began.Add(AbsoluteDefault)) {
		for i, r := range all {
			if next := r.look(t, token); next == "" {
				t.Fatalf("server %d: it ended after %v", i, a.now.Sub(began))
			} else if r.look(t, next) == next {
				token = next
			}
			r.call(token, there)
		}
		a.now = a.now.Add(IdleDefault - renewEvery)
	}
	a.now = began.Add(AbsoluteDefault)
	for i, r := range all {
		if r.lives(token) {
			t.Errorf("server %d: it has no end", i)
		}
	}
}
