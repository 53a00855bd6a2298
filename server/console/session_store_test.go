package console

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// TestSharedSessions: who has signed in at one server is signed in at all, and who has
// signed out at one is so at all within the time in which sessions are looked up.
func TestSharedSessions(t *testing.T) {
	t.Parallel()
	a := setup(t, "")
	b := a.second(t)
	token := a.signIn(t, "viewer")
	if !b.lives(token) || b.call(token).Code != http.StatusTeapot {
		t.Fatal("the other server does not know the session")
	}
	if w := a.do(http.MethodDelete, "/console/session", "", cookie(token)); w.Code != http.StatusNoContent || a.lives(token) {
		t.Fatalf("%d", w.Code)
	}
	a.now = a.now.Add(reloadEvery)
	if b.call(token, there).Code != http.StatusUnauthorized || b.lives(token) {
		t.Error("it lives on at the other server")
	}
	if a.call(token, there).Code != http.StatusUnauthorized {
		t.Error("whoever was there at the other server has brought it back")
	}
}

// TestRestart: a server that starts anew knows who was signed in, and when that began.
func TestRestart(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.signIn(t, "viewer")
	for end := r.now.Add(AbsoluteDefault); ; {
		r = r.second(t)
		live := r.now.Before(end)
		if got := r.call(token, there).Code == http.StatusTeapot; got != live {
			t.Fatalf("%v before its end it lives: %v", end.Sub(r.now), got)
		}
		if !live {
			return
		}
		r.call(token, there) // the first look renews nothing
		r.now = r.now.Add(min(IdleDefault-time.Second, end.Sub(r.now)))
	}
}

// TestLookUps: a page that asks all the time costs the store a read now and then.
func TestLookUps(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.signIn(t, "viewer")
	r.notes.reads.Store(0)
	r.notes.writes.Store(0)
	for range 120 {
		r.now = r.now.Add(time.Second)
		r.call(token, there)
		r.call(token)
	}
	reads, writes := r.notes.reads.Load(), r.notes.writes.Load()
	if reads > 120/5 || writes > 2 || reads == 0 || writes == 0 {
		t.Errorf("%d reads and %d writes in two minutes", reads, writes)
	}
}

// TestSessionsInAnOutage: who is signed in stays so for a while, and finds out that
// nobody else can be told anything.
func TestSessionsInAnOutage(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.signIn(t, "viewer")
	r.notes.down.Store(true)
	began := r.now
	for r.now = began; r.now.Sub(began) < outageMax; r.now = r.now.Add(time.Second) {
		if w := r.call(token, there); w.Code != http.StatusTeapot {
			t.Fatalf("after %v: %d", r.now.Sub(began), w.Code)
		}
	}
	if n := r.notes.reads.Load() + r.notes.writes.Load(); n > 5*int64(outageMax/reloadEvery)/4 {
		t.Errorf("the store was asked %d times", n)
	}
	r.now = began.Add(outageMax + reloadEvery)
	r.call(token)
	asked := r.notes.reads.Load() + r.notes.writes.Load()
	for range 20 {
		r.call(token)
	}
	if n := r.notes.reads.Load() + r.notes.writes.Load() - asked; n > 1 {
		t.Errorf("when the outage is long the store is asked %d times at once", n)
	}
	for name, w := range map[string]int{
		"a call":      r.call(token).Code,
		"the session": r.do(http.MethodGet, "/console/session", "", cookie(token)).Code,
		"a sign-in":   r.do(http.MethodPost, "/console/session", message(r.keys["owner"]), asJSON).Code,
		"a sign-out":  r.do(http.MethodDelete, "/console/session", "", cookie(token)).Code,
	} {
		if w != http.StatusServiceUnavailable {
			t.Errorf("%s: %d", name, w)
		}
	}
	other := r.second(t)
	if w := other.call(token); w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), `"code":"unavailable"`) || w.Header().Get("Retry-After") == "" {
		t.Errorf("a server that does not know the session: %d %s", w.Code, w.Body)
	}
	r.notes.down.Store(false)
	if !other.lives(token) {
		t.Error("when the store is back it is over")
	}
}

// TestABrokenStoreIsNoOutage: only while the store cannot be asked goes anybody by what
// was known.
func TestABrokenStoreIsNoOutage(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.signIn(t, "viewer")
	r.now = r.now.Add(reloadEvery)
	r.notes.broken.Store(true)
	if got := r.call(token).Code; got != http.StatusServiceUnavailable {
		t.Errorf("%d", got)
	}
}

// TestAnOutageLengthensNothing: what ends meanwhile ends.
func TestAnOutageLengthensNothing(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.signIn(t, "viewer")
	r.now = r.now.Add(IdleDefault - time.Minute)
	r.call(token)
	r.notes.down.Store(true)
	r.now = r.now.Add(time.Minute - time.Second)
	if r.call(token, there).Code != http.StatusTeapot {
		t.Fatal("it ended early")
	}
	r.now = r.now.Add(time.Second)
	if got := r.call(token, there).Code; got != http.StatusServiceUnavailable {
		t.Errorf("it goes on: %d", got)
	}
}

// TestSessionsOfAKeyAreBounded: beyond the bound the one that ends first is over.
func TestSessionsOfAKeyAreBounded(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	var tokens []string
	for range sessionsPerUserMax {
		tokens = append(tokens, r.signIn(t, "viewer"))
		r.now = r.now.Add(time.Second)
	}
	r.now = r.now.Add(renewEvery)
	if r.call(tokens[0], there).Code != http.StatusTeapot { // now the second one ends first
		t.Fatal("within the bound one ended")
	}
	other := r.signIn(t, "owner")
	tokens = append(tokens, r.signIn(t, "viewer"))
	r.now = r.now.Add(reloadEvery)
	for i, token := range append(tokens, other) {
		if lives := r.lives(token); lives != (i != 1) {
			t.Errorf("session %d lives: %v", i, lives)
		}
	}
}

// TestSessionsInTheWay: nobody ends the sessions of another before their key has as many
// as can be counted.
func TestSessionsInTheWay(t *testing.T) {
	t.Parallel()
	notes := func(n int, person string) (all []registry.Note) {
		doc, err := json.Marshal(sessionRecord{Owner: session.Owner{Person: person}})
		if err != nil {
			t.Fatal(err)
		}
		for i := range n {
			all = append(all, registry.Note{Name: fmt.Sprintf("%s%d", person, i), Doc: doc, Until: claim.Time(i)})
		}
		return all
	}
	for name, row := range map[string]struct {
		of   []registry.Note
		want []string
	}{
		"nobody's":         {nil, nil},
		"room for one":     {notes(sessionsPerUserMax-1, "ann"), nil},
		"as many as may":   {notes(sessionsPerUserMax, "ann"), []string{"ann0"}},
		"too many":         {notes(sessionsPerUserMax+1, "ann"), []string{"ann1", "ann0"}},
		"others'":          {notes(sessionsPerKeyMax-1, "bob"), nil},
		"all of others":    {notes(sessionsPerKeyMax, "bob"), []string{"bob0"}},
		"whoever has read": {append(notes(3, ""), registry.Note{Name: "x", Doc: []byte("{")}), nil},
	} {
		if got := sessionsToEvict(row.of, "ann"); !slices.Equal(got, row.want) {
			t.Errorf("%s: %q, not %q", name, got, row.want)
		}
	}
}

// TestStrangers: who makes tokens up costs the store nothing, and nobody suffers for it;
// and a key that signs in all the time is told to stop.
func TestStrangers(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	good := []string{r.signIn(t, "viewer"), r.signIn(t, "viewer")}
	r = r.second(t)
	r.notes.reads.Store(0)
	r.notes.writes.Store(0)
	for range 3 * interceptor.FailuresPerMinute {
		made := r.ids["viewer"].ID + "." + base64.RawURLEncoding.EncodeToString(random(t, tokenBytes))
		if r.call(made).Code != http.StatusUnauthorized || r.lives(made) {
			t.Fatal("a token that was made up is let in")
		}
		if r.do(http.MethodDelete, "/console/session", "", cookie(made)).Code != http.StatusNoContent {
			t.Fatal("signing out of nothing fails")
		}
	}
	if reads, writes := r.notes.reads.Load(), r.notes.writes.Load(); reads+writes != 0 {
		t.Errorf("%d reads, %d writes", reads, writes)
	}
	for _, token := range good {
		if r.call(token).Code != http.StatusTeapot {
			t.Error("a session that this server has not seen suffers for it")
		}
	}
}

// TestManySessions: any number of people come by one address, to a server that has seen
// none of them.
func TestManySessions(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	var tokens []string
	for _, name := range []string{"viewer", "owner", "operator"} {
		for range signInsPerMinuteMax {
			tokens = append(tokens, r.signIn(t, name))
		}
	}
	r = r.second(t)
	for i, token := range tokens {
		if r.call(token).Code != http.StatusTeapot {
			t.Fatalf("session %d of %d is refused", i, len(tokens))
		}
	}
}

// TestTooManySignIns: a key that signs in all the time is told to stop, and others go on.
func TestTooManySignIns(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	for i := range signInsPerMinuteMax + 1 {
		want := map[bool]int{true: http.StatusOK, false: http.StatusTooManyRequests}[i < signInsPerMinuteMax]
		if got := r.do(http.MethodPost, "/console/session", message(r.keys["viewer"]), asJSON).Code; got != want {
			t.Fatalf("sign-in %d: %d", i, got)
		}
	}
	r.signIn(t, "owner")
	r.now = r.now.Add(time.Minute)
	r.signIn(t, "viewer")
}

// TestWhoHangsUp: a caller that goes away is no outage, and ends nothing.
func TestWhoHangsUp(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.signIn(t, "viewer")
	gone := func(q *http.Request) {
		ctx, cancel := context.WithCancel(q.Context())
		cancel()
		*q = *q.WithContext(ctx)
	}
	r.now = r.now.Add(reloadEvery)
	r.do(http.MethodDelete, "/console/session", "", cookie(token))
	other := r.second(t)
	for _, s := range []*rig{r, other} {
		if got := s.call(token, gone, there).Code; got != http.StatusUnauthorized {
			t.Errorf("%d", got)
		}
	}
}

// TestTokens: what no server has made is no token, whatever it holds.
func TestTokens(t *testing.T) {
	t.Parallel()
	keys := secrets(func(keyID, use string) ([]byte, bool) { return []byte(keyID + use), keyID != "unknown" })
	id := random(t, sessionIDBytes)
	for _, keyID := range []string{"k", "k.with.dots", "-"} {
		made, cookie, ok := keys.newToken(keyID, id)
		read, good := keys.parseToken(cookie)
		if !ok || !good || read.name != made.name || read.sum != made.sum || read.keyID != keyID || !bytes.Equal(read.session, id) {
			t.Fatalf("%q: %+v, %+v", keyID, made, read)
		}
		if err := registry.CheckNoteName(read.name); err != nil || strings.Contains(read.name, cookie[len(cookie)-40:]) {
			t.Errorf("%q: %v", read.name, err)
		}
		for i := range len(cookie) {
			changed := []byte(cookie)
			changed[i] ^= 1
			if _, good := keys.parseToken(string(changed)); good {
				t.Errorf("changed at %d it is good", i)
			}
		}
		for _, bad := range []string{"", ".", cookie + "A", cookie[1:], cookie[:len(cookie)-1], "l" + cookie, "é" + cookie, " " + cookie, cookie + "="} {
			if _, good := keys.parseToken(bad); good {
				t.Errorf("%q is good", bad)
			}
		}
	}
	if _, _, ok := keys.newToken("unknown", id); ok {
		t.Error("there are tokens of no key")
	}
}

func random(t *testing.T, n int) []byte {
	t.Helper()
	raw := make([]byte, n)
	if _, err := rand.Read(raw); err != nil {
		t.Fatal(err)
	}
	return raw
}
