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

// The fixture's stub API responds with 418 (StatusTeapot), so that status means an accepted session.
// r.notes is the session store that all servers share. Each server caches a session for reloadEvery.

// A sign-out reaches the other servers within reloadEvery.
func TestSignInAndSignOutApplyOnEveryServer(t *testing.T) {
	t.Parallel()
	a := newFixture(t, "")
	b := a.anotherServer(t)
	token := a.signIn(t, "viewer")
	if !b.isSignedIn(token) || b.callAPI(token).Code != http.StatusTeapot {
		t.Fatal("the other server does not know the session")
	}
	if w := a.do(http.MethodDelete, "/console/session", "", withSession(token)); w.Code != http.StatusNoContent || a.isSignedIn(token) {
		t.Fatalf("sign-out: status %d, want 204 and an ended session", w.Code)
	}
	a.now = a.now.Add(reloadEvery)
	if b.callAPI(token, asActiveUser).Code != http.StatusUnauthorized || b.isSignedIn(token) {
		t.Error("the other server still accepts the session")
	}
	if a.callAPI(token, asActiveUser).Code != http.StatusUnauthorized {
		t.Error("activity on the other server revived the session")
	}
}

func TestSessionAndItsAbsoluteLifetimeSurviveRestarts(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.signIn(t, "viewer")
	for end := r.now.Add(AbsoluteDefault); ; {
		r = r.anotherServer(t)
		live := r.now.Before(end)
		if got := r.callAPI(token, asActiveUser).Code == http.StatusTeapot; got != live {
			t.Fatalf("%v before its end: session accepted = %v, want %v", end.Sub(r.now), got, live)
		}
		if !live {
			return
		}
		r.callAPI(token, asActiveUser) // a server's first lookup does not renew the session
		r.now = r.now.Add(min(IdleDefault-time.Second, end.Sub(r.now)))
	}
}

func TestFrequentCallsRarelyReachTheSessionStore(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.signIn(t, "viewer")
	r.notes.reads.Store(0)
	r.notes.writes.Store(0)
	for range 120 {
		r.now = r.now.Add(time.Second)
		r.callAPI(token, asActiveUser)
		r.callAPI(token)
	}
	reads, writes := r.notes.reads.Load(), r.notes.writes.Load()
	// A server reloads the session at most every 5 s, and renews it at most once a minute.
	if reads > 120/5 || writes > 2 || reads == 0 || writes == 0 {
		t.Errorf("%d reads and %d writes in two minutes, want 1-24 and 1-2", reads, writes)
	}
}

// After outageMax, every session operation returns 503 until the store recovers.
func TestCachedSessionSurvivesAShortStoreOutage(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.signIn(t, "viewer")
	r.notes.down.Store(true)
	start := r.now
	for r.now = start; r.now.Sub(start) < outageMax; r.now = r.now.Add(time.Second) {
		if w := r.callAPI(token, asActiveUser); w.Code != http.StatusTeapot {
			t.Fatalf("%v into the outage: status %d, want 418 from the API", r.now.Sub(start), w.Code)
		}
	}
	if n := r.notes.reads.Load() + r.notes.writes.Load(); n > 5*int64(outageMax/reloadEvery)/4 {
		t.Errorf("%d store calls, want about one per reloadEvery", n)
	}
	r.now = start.Add(outageMax + reloadEvery)
	r.callAPI(token)
	storeCalls := r.notes.reads.Load() + r.notes.writes.Load()
	for range 20 {
		r.callAPI(token)
	}
	if n := r.notes.reads.Load() + r.notes.writes.Load() - storeCalls; n > 1 {
		t.Errorf("after outageMax, 20 calls caused %d store calls, want at most 1", n)
	}
	for name, status := range map[string]int{
		"a call":      r.callAPI(token).Code,
		"the session": r.do(http.MethodGet, "/console/session", "", withSession(token)).Code,
		"a sign-in":   r.do(http.MethodPost, "/console/session", signInBody(r.keys["owner"]), asJSON).Code,
		"a sign-out":  r.do(http.MethodDelete, "/console/session", "", withSession(token)).Code,
	} {
		if status != http.StatusServiceUnavailable {
			t.Errorf("%s: status %d, want 503", name, status)
		}
	}
	other := r.anotherServer(t)
	if w := other.callAPI(token); w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), `"code":"unavailable"`) || w.Header().Get("Retry-After") == "" {
		t.Errorf("a server without the cached session: %d %s, want 503 unavailable with Retry-After", w.Code, w.Body)
	}
	r.notes.down.Store(false)
	if !other.isSignedIn(token) {
		t.Error("the session did not resume after the outage")
	}
}

func TestCorruptStoreGetsNoOutageGracePeriod(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.signIn(t, "viewer")
	r.now = r.now.Add(reloadEvery)
	r.notes.broken.Store(true)
	if got := r.callAPI(token).Code; got != http.StatusServiceUnavailable {
		t.Errorf("status %d, want 503", got)
	}
}

func TestOutageDoesNotExtendTheIdleTimeout(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.signIn(t, "viewer")
	r.now = r.now.Add(IdleDefault - time.Minute)
	r.callAPI(token)
	r.notes.down.Store(true)
	r.now = r.now.Add(time.Minute - time.Second)
	if r.callAPI(token, asActiveUser).Code != http.StatusTeapot {
		t.Fatal("the session ended before the idle timeout")
	}
	r.now = r.now.Add(time.Second)
	if got := r.callAPI(token, asActiveUser).Code; got != http.StatusServiceUnavailable {
		t.Errorf("at the idle timeout: status %d, want 503", got)
	}
}

func TestSignInBeyondTheLimitEvictsTheSessionExpiringFirst(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	var tokens []string
	for range sessionsPerUserMax {
		tokens = append(tokens, r.signIn(t, "viewer"))
		r.now = r.now.Add(time.Second)
	}
	r.now = r.now.Add(renewEvery)
	if r.callAPI(tokens[0], asActiveUser).Code != http.StatusTeapot { // now the second one expires first
		t.Fatal("a session within the limit was evicted")
	}
	other := r.signIn(t, "owner")
	tokens = append(tokens, r.signIn(t, "viewer"))
	r.now = r.now.Add(reloadEvery)
	for i, token := range append(tokens, other) {
		if signedIn := r.isSignedIn(token); signedIn != (i != 1) {
			t.Errorf("session %d: signed in = %v, want only session 1 evicted", i, signedIn)
		}
	}
}

// Ann signs in. Each row has the existing sessions of her key.
func TestOtherUsersSessionsAreEvictedOnlyAtTheKeysLimit(t *testing.T) {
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
		existing []registry.Note
		want     []string
	}{
		"no sessions":                    {nil, nil},
		"ann below her limit":            {notes(sessionsPerUserMax-1, "ann"), nil},
		"ann at her limit":               {notes(sessionsPerUserMax, "ann"), []string{"ann0"}},
		"ann above her limit":            {notes(sessionsPerUserMax+1, "ann"), []string{"ann1", "ann0"}},
		"key below its limit":            {notes(sessionsPerKeyMax-1, "bob"), nil},
		"key at its limit":               {notes(sessionsPerKeyMax, "bob"), []string{"bob0"}},
		"anonymous and corrupt sessions": {append(notes(3, ""), registry.Note{Name: "x", Doc: []byte("{")}), nil},
	} {
		if got := sessionsToEvict(row.existing, "ann"); !slices.Equal(got, row.want) {
			t.Errorf("%s: evicted %q, want %q", name, got, row.want)
		}
	}
}

func TestForgedTokensNeverReachTheStoreOrBlockValidOnes(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	good := []string{r.signIn(t, "viewer"), r.signIn(t, "viewer")}
	r = r.anotherServer(t)
	r.notes.reads.Store(0)
	r.notes.writes.Store(0)
	for range 3 * interceptor.FailuresPerMinute {
		forged := r.keyRows["viewer"].ID + "." + base64.RawURLEncoding.EncodeToString(randomBytes(t, tokenBytes))
		if r.callAPI(forged).Code != http.StatusUnauthorized || r.isSignedIn(forged) {
			t.Fatal("a forged token was accepted")
		}
		if r.do(http.MethodDelete, "/console/session", "", withSession(forged)).Code != http.StatusNoContent {
			t.Fatal("signing out with a forged token did not return 204")
		}
	}
	if reads, writes := r.notes.reads.Load(), r.notes.writes.Load(); reads+writes != 0 {
		t.Errorf("%d store reads and %d writes, want none", reads, writes)
	}
	for _, token := range good {
		if r.callAPI(token).Code != http.StatusTeapot {
			t.Error("a valid session was refused after the forged ones")
		}
	}
}

// The server has none of the sessions cached.
func TestManyValidSessionsFromOneAddressAreNotThrottled(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	var tokens []string
	for _, name := range []string{"viewer", "owner", "operator"} {
		for range signInsPerMinuteMax {
			tokens = append(tokens, r.signIn(t, name))
		}
	}
	r = r.anotherServer(t)
	for i, token := range tokens {
		if r.callAPI(token).Code != http.StatusTeapot {
			t.Fatalf("session %d of %d is refused", i, len(tokens))
		}
	}
}

func TestSignInsAreRateLimitedPerKey(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	for i := range signInsPerMinuteMax + 1 {
		want := map[bool]int{true: http.StatusOK, false: http.StatusTooManyRequests}[i < signInsPerMinuteMax]
		if got := r.do(http.MethodPost, "/console/session", signInBody(r.keys["viewer"]), asJSON).Code; got != want {
			t.Fatalf("sign-in %d: status %d, want %d", i, got, want)
		}
	}
	r.signIn(t, "owner")
	r.now = r.now.Add(time.Minute)
	r.signIn(t, "viewer")
}

// If it did, the server would accept the signed-out session from its cache, or return 503.
func TestCanceledRequestDoesNotCountAsAStoreOutage(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.signIn(t, "viewer")
	canceled := func(q *http.Request) {
		ctx, cancel := context.WithCancel(q.Context())
		cancel()
		*q = *q.WithContext(ctx)
	}
	r.now = r.now.Add(reloadEvery)
	r.do(http.MethodDelete, "/console/session", "", withSession(token))
	other := r.anotherServer(t)
	for _, s := range []*fixture{r, other} {
		if got := s.callAPI(token, canceled, asActiveUser).Code; got != http.StatusUnauthorized {
			t.Errorf("status %d, want 401", got)
		}
	}
}

func TestOnlyUnmodifiedServerIssuedTokensParse(t *testing.T) {
	t.Parallel()
	keys := secrets(func(keyID, use string) ([]byte, bool) { return []byte(keyID + use), keyID != "unknown" })
	id := randomBytes(t, sessionIDBytes)
	for _, keyID := range []string{"k", "k.with.dots", "-"} {
		issued, cookie, ok := keys.newToken(keyID, id)
		parsed, good := keys.parseToken(cookie)
		if !ok || !good || parsed.name != issued.name || parsed.sum != issued.sum || parsed.keyID != keyID || !bytes.Equal(parsed.session, id) {
			t.Fatalf("key %q: issued %+v, parsed %+v; want them equal", keyID, issued, parsed)
		}
		if err := registry.CheckNoteName(parsed.name); err != nil || strings.Contains(parsed.name, cookie[len(cookie)-40:]) {
			t.Errorf("note name %q (error %v), want a valid name without the token's secret", parsed.name, err)
		}
		for i := range len(cookie) {
			changed := []byte(cookie)
			changed[i] ^= 1
			if _, good := keys.parseToken(string(changed)); good {
				t.Errorf("a token with character %d changed was accepted", i)
			}
		}
		for _, bad := range []string{"", ".", cookie + "A", cookie[1:], cookie[:len(cookie)-1], "l" + cookie, "é" + cookie, " " + cookie, cookie + "="} {
			if _, good := keys.parseToken(bad); good {
				t.Errorf("the malformed token %q was accepted", bad)
			}
		}
	}
	if _, _, ok := keys.newToken("unknown", id); ok {
		t.Error("a token was issued for an unknown key")
	}
}

func randomBytes(t *testing.T, n int) []byte {
	t.Helper()
	raw := make([]byte, n)
	if _, err := rand.Read(raw); err != nil {
		t.Fatal(err)
	}
	return raw
}
