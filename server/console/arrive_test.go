package console

import (
	"net/http"
	"testing"
)

// TestTokenInUse: a token that calls have brought back has arrived, whatever asks with
// the one before.
func TestTokenInUse(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.grown(t)
	next := r.look(t, token)
	r.now = r.now.Add(rotateGrace)
	if got := r.call(next, there).Code; got != http.StatusTeapot {
		t.Fatal(got)
	}
	r.look(t, token)
	if got := r.call(next, there).Code; got != http.StatusTeapot {
		t.Errorf("the token that is in use is over: %d", got)
	}
}

// TestTokenBeforeInAPageThatStays: a page asks for its session when it is loaded. Its calls
// have the token before end.
func TestTokenBeforeInAPageThatStays(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.grown(t)
	next := r.look(t, token)
	writes := r.notes.writes.Load()
	for range 5 {
		r.call(next)
	}
	if n := r.notes.writes.Load() - writes; n != 1 {
		t.Errorf("%d writes say that it has arrived", n)
	}
	r.now = r.now.Add(rotateGrace)
	if got := r.call(token).Code; got != http.StatusUnauthorized {
		t.Errorf("the token before is good still: %d", got)
	}
}

// TestRotationInAnOutage: a token that cannot be changed is good as long as others are that
// cannot be looked up, and calls with one that has come back do not wait for the store.
func TestRotationInAnOutage(t *testing.T) {
	t.Parallel()
	for name, rotated := range map[string]bool{"due": false, "come back": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := setup(t, "")
			token := r.grown(t)
			if rotated {
				token = r.look(t, token)
			}
			r.notes.down.Store(true)
			for end := r.now.Add(outageMax); r.now.Before(end); r.now = r.now.Add(reloadEvery) {
				if !r.lives(token) || r.call(token, there).Code != http.StatusTeapot {
					t.Fatalf("it is over %v before it may be", end.Sub(r.now))
				}
			}
			if r.call(token).Code != http.StatusServiceUnavailable {
				t.Error("it goes on for ever")
			}
		})
	}
}
