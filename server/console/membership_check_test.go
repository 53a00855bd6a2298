package console

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/oauth2"

	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// The emulated provider has one user, in the group "devs", which may read the tenant "shop".
//
// wantOutcomeWithin(token, d, want, after) makes a request each minute for d. The first result
// other than "200" must be want, at the time after. An after of 0 means at the end of d.
// The result "confirm" means that the browser must visit the provider again.

// storedNotes returns the session store's rows: a session's provider credential, then the session.
func (e *emulator) storedNotes() []registry.Note {
	e.t.Helper()
	all, err := e.notes.model.Notes(e.t.Context(), "console/")
	if err != nil {
		e.t.Fatal(err)
	}
	return all.Notes
}

// The console rechecks a signed-on user's groups at the provider every checkEvery. Groups
// that are older than membershipAgeMax (15 minutes) are not trusted.
func TestNextCheckStepDependsOnMembershipAgeAndCheckState(t *testing.T) {
	t.Parallel()
	const now = claim.Time(1e15)
	for _, row := range []struct {
		membershipAge time.Duration
		state         checkState
		stateAge      time.Duration
		want          checkStep
	}{
		{checkEvery - 1000, checkIdle, 0, proceed},
		{checkEvery, checkIdle, 0, runCheck},
		{-checkEvery, checkIdle, 0, runCheck},
		{membershipAgeMax - 1000, checkRunning, 0, proceed},
		{membershipAgeMax, checkRunning, checkLease - 1000, awaitCheck},
		{membershipAgeMax, checkRunning, checkLease, runCheck},
		{checkEvery, checkFailed, 0, proceed},
		{checkEvery, checkFailed, checkBackoff, runCheck},
		{membershipAgeMax, checkFailed, 0, refuseUnconfirmed},
		{-membershipAgeMax, checkFailed, 0, refuseUnconfirmed},
		{checkEvery, checkNeedsBrowser, time.Hour, proceed},
		{membershipAgeMax, checkNeedsBrowser, time.Hour, confirmInBrowser},
	} {
		r := sessionRecord{Owner: session.Owner{Checked: now.Add(-row.membershipAge)}, Check: membershipCheck{State: row.state, Since: now.Add(-row.stateAge)}}
		if got := r.nextCheckStep(now); got != row.want {
			t.Errorf("%+v: nextCheckStep = %d, want %d", row, got, row.want)
		}
	}
}

func TestSessionFollowsTheGroupsAtTheProvider(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec(), Grant{"leads", "k1"}, Grant{"support", "k2"})
	e.putTenant(2, "bank", registry.TenantActive, "bankers read")
	e.putKey(registry.Key{ID: "k1"})
	e.putKey(registry.Key{ID: "k2"})
	e.user.groups = []string{"leads", "support"}
	token := e.newSession()
	e.wantAccess(token, "k1")
	// Each step is the user's groups, and the access that they give.
	for _, step := range [][2]string{{"support", "k2"}, {"bankers", "bank[read]"}, {"leads bankers", "k1 bank[read]"}, {"", ""}} {
		e.user.groups = strings.Fields(step[0])
		e.now = e.now.Add(checkEvery)
		e.wantAccess(token, step[1])
	}
}

func TestRevokedUserLeavesNothingInTheStore(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec())
	token := e.newSession()
	for _, note := range e.storedNotes() {
		if bytes.Contains(note.Doc, []byte("refresh-")) {
			t.Errorf("%s has the refresh token in plain text", note.Name)
		}
	}
	e.user.disabled = true
	e.wantOutcomeWithin(token, time.Hour, "401", checkEvery)
	if notes := e.storedNotes(); len(notes) != 0 {
		t.Errorf("%d notes are left, want none", len(notes))
	}
}

func TestConcurrentRequestsOnTwoServersUseTheRefreshTokenOnce(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, oktaSpec())
	token, servers := e.newSession(), []*fixture{e.fixture, e.anotherServer(t)}
	const requests, rounds = 8, 3
	for range rounds {
		e.now = e.now.Add(membershipAgeMax + time.Minute)
		var started, done sync.WaitGroup
		started.Add(requests)
		e.onRefresh = started.Wait
		for i := range requests {
			done.Go(func() {
				started.Done()
				if got := e.outcome(servers[i%2], token); got != "200" {
					t.Errorf("outcome %s, want 200", got)
				}
			})
		}
		done.Wait()
		e.wantOutcomeWithin(token, time.Minute, "200", 0) // renews the idle timeout
	}
	if e.refreshes != rounds {
		t.Errorf("%d refreshes, want %d", e.refreshes, rounds)
	}
}

func TestProviderOutageSuspendsTheSessionAfterFifteenMinutes(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/token", "/userinfo"} { // the second fails after the refresh token was rotated
		for _, status := range []int{http.StatusServiceUnavailable, http.StatusTooManyRequests} {
			e := newEmulator(t, oktaSpec())
			token := e.newSession()
			e.failing[path] = status
			e.wantOutcomeWithin(token, time.Hour, "503", 15*time.Minute)
			for range 60 { // longer than the credential's first expiry
				e.wantOutcomeWithin(token, time.Minute, "503", 0)
			}
			clear(e.failing)
			e.wantOutcomeWithin(token, time.Hour, "200", 0)
		}
	}
}

func TestFailedCheckIsNotRepeatedByEveryRequest(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, oktaSpec())
	token := e.newSession()
	e.failing["/userinfo"] = http.StatusBadGateway
	e.now = e.now.Add(checkEvery)
	for range 10 {
		e.wantAccess(token, "shop[read]")
	}
	if e.refreshes != 1 {
		t.Errorf("%d refreshes, want 1", e.refreshes)
	}
}

// A cached session stays valid for outageMax while the session store is down.
func TestDueCheckDoesNotShortenTheGraceOfAStoreOutage(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec())
	token := e.newSession()
	e.wantOutcomeWithin(token, checkEvery-time.Minute, "200", 0)
	e.notes.down.Store(true)
	e.wantOutcomeWithin(token, time.Minute, "200", 0)
	writes := e.notes.writes.Load()
	if e.wantAccess(token, "shop[read]"); e.notes.writes.Load() != writes {
		t.Error("a request waited for the store that had just failed")
	}
	e.wantOutcomeWithin(token, time.Hour, "503", outageMax-time.Minute)
	e.notes.down.Store(false)
	e.wantOutcomeWithin(token, time.Hour, "200", 0)
}

func TestCheckDoesNotReviveASessionThatEndedMeanwhile(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec())
	token, other := e.newSession(), e.anotherServer(t)
	e.onRefresh = func() { other.do(http.MethodDelete, "/console/session", "", withSession(token)) }
	e.wantOutcomeWithin(token, time.Hour, "401", checkEvery)
	if other.isSignedIn(token) {
		t.Error("the session is valid after its sign-out")
	}
}

func TestCheckFinishesAfterTheBrowserDisconnects(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec())
	token := e.newSession()
	ctx, disconnect := context.WithCancel(t.Context())
	e.onRefresh = disconnect
	e.now = e.now.Add(checkEvery)
	e.do(http.MethodGet, "/console/session", "", withSession(token), func(q *http.Request) { *q = *q.WithContext(ctx) })
	e.wantOutcomeWithin(token, time.Hour, "200", 0)
}

func TestOnlyInvalidGrantEndsTheSession(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		status int
		code   string
		want   error // nil for an outage
	}{
		{http.StatusBadRequest, "invalid_grant", errRevoked},
		{http.StatusBadRequest, "interaction_required", errNeedsBrowser},
		{http.StatusUnauthorized, "invalid_client", errNeedsBrowser},
		{http.StatusBadRequest, "temporarily_unavailable", nil},
		{http.StatusTooManyRequests, "invalid_grant", nil},
		{http.StatusInternalServerError, "invalid_grant", nil},
		{http.StatusForbidden, "", nil},
	} {
		err := refreshError(&oauth2.RetrieveError{Response: &http.Response{StatusCode: row.status}, ErrorCode: row.code})
		for _, kind := range []error{errRevoked, errNeedsBrowser} {
			if errors.Is(err, kind) != errors.Is(row.want, kind) {
				t.Errorf("%d %s: %v, want %v", row.status, row.code, err, row.want)
			}
		}
	}
}

// The session store goes down during a refresh, so the console cannot save the new refresh token.
func TestLostRefreshTokenLeadsToTheBrowserAndNotToASignOut(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec())
	token := e.newSession()
	e.onRefresh = func() { e.notes.down.Store(true) }
	e.wantOutcomeWithin(token, checkEvery, "200", 0)
	e.onRefresh = nil
	e.notes.down.Store(false)
	e.wantOutcomeWithin(token, time.Hour, "confirm", membershipAgeMax-checkEvery)
}

func TestAddressCanComeFromUserInfoWhileGroupsAreInTheIDToken(t *testing.T) {
	t.Parallel()
	spec := oktaSpec()
	spec.idToken = func(*emulatedUser, []string) claims { return claims{"groups": "unbound"} }
	e := newEmulator(t, spec)
	e.putTenant(1, "shop", registry.TenantActive, "email:ann@example.com read")
	token := e.newSession()
	e.wantOutcomeWithin(token, time.Hour, "200", 0)
	e.failing["/userinfo"] = http.StatusBadGateway
	e.wantOutcomeWithin(token, time.Hour, "503", 15*time.Minute)
}

func TestChecksDoNotKeepAnIdleSessionAlive(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec())
	token := e.newSession()
	for idle := time.Minute; idle <= IdleDefault; idle += time.Minute {
		e.now = e.now.Add(time.Minute)
		if signedIn := e.isSignedIn(token); signedIn != (idle < IdleDefault) {
			t.Fatalf("after %v idle: signed in = %v, want %v", idle, signedIn, idle < IdleDefault)
		}
	}
}

func TestRefreshWithoutAnIDTokenUsesUserInfo(t *testing.T) {
	t.Parallel()
	spec := oktaSpec()
	spec.noIDTokenOnRefresh = true
	e := newEmulator(t, spec)
	token := e.newSession()
	e.wantOutcomeWithin(token, time.Hour, "200", 0)
	e.user.groups = nil
	e.wantOutcomeWithin(token, time.Hour, "401", checkEvery)
}

func TestRefreshedIDTokenForAnotherUserEndsTheSession(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec())
	token := e.newSession()
	e.user.subject = "another"
	e.wantOutcomeWithin(token, time.Hour, "401", checkEvery)
}

func withoutRefreshTokens(spec providerSpec) providerSpec {
	spec.offline = func(url.Values) bool { return false }
	return spec
}

func TestAccessTokenChecksGroupsUntilItExpires(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, withoutRefreshTokens(oktaSpec()))
	token := e.newSession()
	e.wantOutcomeWithin(token, time.Hour, "200", 0)
	e.failing["/userinfo"] = http.StatusUnauthorized
	e.wantOutcomeWithin(token, time.Hour, "confirm", 15*time.Minute)
}

func TestBrowserConfirmsGroupsThatNoTokenCanCheck(t *testing.T) {
	t.Parallel()
	noIDToken := entraSpec()
	noIDToken.noIDTokenOnRefresh = true
	for name, spec := range map[string]providerSpec{"no refresh token": withoutRefreshTokens(entraSpec()), "no new ID token": noIDToken} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEmulator(t, spec)
			token := e.newSession()
			for range AbsoluteDefault/membershipAgeMax - 1 {
				e.wantOutcomeWithin(token, time.Hour, "confirm", 15*time.Minute)
				e.wantCall(token, "member-api", "shop", "401")
				e.followSignOn("?confirm=1", withSession(token))
			}
			e.wantOutcomeWithin(token, time.Hour, "401", 15*time.Minute) // confirming did not extend the session
		})
	}
}

func TestConfirmationByAnotherPersonStartsTheirOwnSession(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, withoutRefreshTokens(entraSpec()))
	first := e.newSession()
	e.user.subject = "another"
	stored := e.storedNotes()[1]
	_, err := e.console.confirmSession(t.Context(), &session.Owner{Person: "another"}, &signOnState{Confirm: true, Before: stored.Name})
	if !errors.Is(err, errSessionEnded) || !bytes.Equal(e.storedNotes()[1].Doc, stored.Doc) {
		t.Errorf("error %v, want errSessionEnded and the first session unchanged", err)
	}
	second := sessionCookie(t, e.followSignOn("?confirm=1", withSession(first)))
	if actor := e.auditActor(second); e.isSignedIn(first) || !strings.HasPrefix(actor, "sso (another") {
		t.Errorf("first session valid = %v, second session's actor = %q; want false and the other person", e.isSignedIn(first), actor)
	}
}

// A session stored before 0.2.0 lacks the fields of the check, and may lack its credential.
func TestCheckRestoresWhatAStoredSessionLacks(t *testing.T) {
	t.Parallel()
	for _, keepsCredential := range []bool{true, false} {
		e := newEmulator(t, entraSpec())
		token := e.newSession()
		e.wantOutcomeWithin(token, time.Hour, "200", 0)
		notes := e.storedNotes()
		credential, stored := notes[0], notes[1]
		var fields map[string]json.RawMessage
		if err := json.Unmarshal(stored.Doc, &fields); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"name", "group_key", "checked", "check"} {
			delete(fields, name)
		}
		doc, err := json.Marshal(fields)
		if err == nil {
			err = e.notes.PutNote(t.Context(), stored.Name, doc, IdleDefault)
		}
		if err == nil && !keepsCredential {
			err = e.notes.DropNote(t.Context(), credential.Name)
		}
		if err != nil {
			t.Fatal(err)
		}
		if !keepsCredential {
			e.wantOutcomeWithin(token, time.Minute, "confirm", 0)
			e.followSignOn("?confirm=1", withSession(token))
		}
		e.wantOutcomeWithin(token, time.Hour, "200", 0)
		if got, want := e.auditActor(token), "sso (AAAAsubject, ann@example.com)"; got != want {
			t.Errorf("actor %q, want %q", got, want)
		}
	}
}

func TestRefreshTokenIsNotSentToAnotherProvider(t *testing.T) {
	t.Parallel()
	grant := Grant{"devs", "k"}
	e, other := newEmulator(t, entraSpec(), grant), newEmulator(t, entraSpec(), grant)
	e.putKey(registry.Key{ID: "k"})
	token := e.newSession()
	e.fixture = e.anotherServer(t, func(c *Config) { c.SignOn.Issuer = other.url })
	e.wantOutcomeWithin(token, time.Hour, "confirm", 15*time.Minute)
	if other.refreshes != 0 {
		t.Errorf("the new provider got %d refresh tokens, want none", other.refreshes)
	}
}

func TestLargestSessionFitsDuringACheckAndARotation(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("g", groupMax)
	spec := oktaSpec()
	spec.userInfo = func(u *emulatedUser, _ []string) claims { return claims{"groups": u.groups} }
	e := newEmulator(t, spec, Grant{long, "0123456789abcdef"})
	e.putKey(registry.Key{ID: "0123456789abcdef"})
	e.user = emulatedUser{subject: strings.Repeat("s", personMax), email: strings.Repeat("e", 200), groups: []string{long}}
	for i := range 2000 {
		e.user.groups = append(e.user.groups, fmt.Sprint("group-", i))
	}
	token := e.newSession()
	e.wantOutcomeWithin(token, rotateEvery-time.Minute, "200", 0)
	e.now = e.now.Add(time.Minute)
	token = sessionCookie(t, e.do(http.MethodGet, "/console/session", "", withSession(token), asActiveUser))
	e.wantOutcomeWithin(token, 2*rotateEvery, "200", 0)
}
