package console

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// TestMemoryIsNotShared: what one call is told of a session no other call changes. It is
// the race detector that sees it.
func TestMemoryIsNotShared(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	for range 30 {
		two := r.second(t)
		token, ok := two.console.sessions.secrets.parseToken(r.signIn(t, "viewer"))
		if !ok {
			t.Fatal("it is no token")
		}
		var wait sync.WaitGroup
		for range 8 {
			wait.Go(func() {
				if _, err := two.console.sessions.use(t.Context(), &token, r.now, true); err != nil {
					t.Error(err)
				}
			})
		}
		wait.Wait()
	}
}

// TestMadeUpTokens: no text in the place of a token ends the call.
func TestMadeUpTokens(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.signIn(t, "viewer")
	id, sealed, _ := strings.Cut(token, ".")
	for _, text := range []string{strings.Repeat("\n", len(sealed)), strings.Repeat("A", 40) + strings.Repeat("\r", len(sealed)-40), sealed[:len(sealed)-1] + "\n"} {
		if _, ok := r.console.sessions.secrets.parseToken(id + "." + text); ok {
			t.Errorf("%q is a token", text)
		}
	}
}

// TestClockSetBack: a server whose clock was set back asks the store no later.
func TestClockSetBack(t *testing.T) {
	t.Parallel()
	a := setup(t, "")
	var back time.Duration
	b := a.second(t, func(c *Config) { c.Clock = func() time.Time { return a.now.Add(-back) } })
	token := a.signIn(t, "viewer")
	if b.call(token).Code != http.StatusTeapot {
		t.Fatal("it is none")
	}
	back = time.Hour
	if w := a.do(http.MethodDelete, "/console/session", "", cookie(token)); w.Code != http.StatusNoContent {
		t.Fatal(w.Code)
	}
	a.now = a.now.Add(reloadEvery)
	if b.call(token).Code != http.StatusUnauthorized {
		t.Error("it goes on after it was signed out")
	}
}
