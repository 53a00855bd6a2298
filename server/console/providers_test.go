package console

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/storage/registry"
)

// The emulated provider has one user, ann@example.com, in the group "devs".
//
// wantOutcomeWithin(token, d, want, after) makes a request each minute for d. The first status
// other than "200" must be want, at the time after. An after of 0 means at the end of d.

// The user signs on, appears in the audit log as actor, and loses access once the provider disables them.
func TestProvidersWorkWithDefaultSettings(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		spec           providerSpec
		binding, actor string
	}{
		"Entra ID": {entraSpec(), "devs", "sso (AAAAsubject, ann@example.com)"},
		"Google":   {googleSpec(), "email:Ann@Example.com", "sso (ann@example.com)"},
		"Okta":     {oktaSpec(), "devs", "sso (ann@example.com)"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEmulator(t, row.spec)
			e.user.hostedDomain = "example.com"
			e.putTenant(1, "shop", registry.TenantActive, row.binding+" read")
			token := e.newSession()
			if got := e.auditActor(token); got != row.actor {
				t.Errorf("actor %q, want %q", got, row.actor)
			}
			e.wantOutcomeWithin(token, 2*time.Hour, "200", 0)
			e.user.disabled = true
			e.wantOutcomeWithin(token, time.Hour, "401", checkEvery)
		})
	}
}

func TestSignOnRequestsOnlyScopesThatTheProviderAccepts(t *testing.T) {
	t.Parallel()
	const basic = "openid email profile"
	// listed is the discovery document's scopes. accepted is what the provider lets this client request.
	for name, row := range map[string]struct {
		path, listed, accepted string
		configured             []string
		want                   string
	}{
		"nothing is listed":             {"/auth", "", basic + " groups", nil, basic + " groups"},
		"nothing is listed or accepted": {"/auth", "", basic, nil, basic},
		"groups is refused":             {"/auth", "groups offline_access", basic + " offline_access", nil, basic + " offline_access"},
		"offline_access is refused":     {"/auth", "groups offline_access", basic + " groups", nil, basic + " groups"},
		"both are refused":              {"/auth", "groups offline_access", basic, nil, basic},
		"groups is not listed":          {"/auth", basic, basic + " groups", nil, basic},
		"Keycloak":                      {"/realms/r/protocol/openid-connect/auth", "offline_access", basic + " offline_access", nil, basic},
		"Okta's custom server":          {"/oauth2/default/v1/authorize", basic, basic + " groups", nil, basic + " groups"},
		"the operator's list":           {"/auth", "groups offline_access", "openid roles groups", []string{"roles"}, "openid roles"},
		"the operator's empty list":     {"/auth", "groups", basic, []string{}, "openid"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			spec := entraSpec()
			spec.authorizePath, spec.errorPage, spec.accepted, spec.listed = row.path, false, strings.Fields(row.accepted), nil
			if row.listed != "" {
				spec.listed = strings.Fields(row.listed)
			}
			e := newEmulator(t, spec)
			e.console.signOn.Scopes = row.configured
			w := e.followSignOn("?next=claims")
			if got := e.request.Get("scope"); got != row.want || w.Header().Get("Location") != Path+"claims" {
				t.Errorf("scopes %q and response %d %s, want %q and a redirect to the claims", got, w.Code, w.Body, row.want)
			}
		})
	}
}

func TestSignOnStopsWhenEveryChoiceOfScopesIsRefused(t *testing.T) {
	t.Parallel()
	spec := oktaSpec()
	spec.accepted = []string{"openid"}
	if w := newEmulator(t, spec).followSignOn(""); w.Code != http.StatusForbidden {
		t.Errorf("status %d, want 403", w.Code)
	}
}

// Entra ID omits the groups of a user who has more than 200, which it calls an overage.
func TestRefusalExplainsWhyTheProviderSentNoUsableGroups(t *testing.T) {
	t.Parallel()
	many := []string{"devs"}
	for i := range 200 {
		many = append(many, fmt.Sprint("group-", i))
	}
	for want, row := range map[groupReport]struct {
		spec   providerSpec
		groups []string
	}{
		groupsOverage: {entraSpec(), many}, groupsMissing: {entraSpec(), nil}, groupsUnsupported: {googleSpec(), nil}, groupsListed: {oktaSpec(), nil},
	} {
		e := newEmulator(t, row.spec)
		e.user.groups = row.groups
		w := e.followSignOn("")
		for report := groupsListed; report <= groupsUnsupported; report++ {
			text := (&oidcUser{report: report}).refusal(claimGroups)
			if w.Code != http.StatusForbidden || strings.Contains(w.Body.String(), text) != (report == want) {
				t.Errorf("response %d %s, want 403 with only the refusal of report %d", w.Code, w.Body, want)
			}
		}
	}
}

func TestEmailBindingNeedsAnAddressVerifiedByTheProvider(t *testing.T) {
	t.Parallel()
	const group = "email:kim@example.com"
	for name, row := range map[string]struct {
		claims  claims
		dialect dialect
		want    bool
	}{
		"verified":                             {claims{"email": "Kim@example.com", "email_verified": true}, standard, true},
		"not verified":                         {claims{"email": "kim@example.com", "email_verified": false}, standard, false},
		"no flag":                              {claims{"email": "kim@example.com"}, entra, false},
		"a group of that name":                 {claims{"groups": []any{group, "email:Kim@example.com"}}, standard, false},
		"a Kelvin sign":                        {claims{"email": "\u212aim@example.com", "email_verified": true}, standard, false},
		"Google Workspace":                     {claims{"email": "kim@example.com", "email_verified": true, "hd": "example.com"}, google, true},
		"a private Google account":             {claims{"email": "kim@example.com", "email_verified": true}, google, false},
		"the verified flag of another address": {claims{"email": "kim@example.com"}.withUserInfo(claims{"email": "eve@example.com", "email_verified": true}), okta, false},
		"a flag without its address":           {claims{"email": "kim@example.com"}.withUserInfo(claims{"email_verified": true}), okta, false},
		"an address without a flag":            {claims{"email_verified": true}.withUserInfo(claims{"email": "kim@example.com"}), okta, false},
	} {
		user, err := userOf(row.claims, "sub", claimGroups, row.dialect)
		if err != nil || slices.Contains(user.groups, group) != row.want {
			t.Errorf("%s: groups %q, %v; want a member of %s: %v", name, user.groups, err, group, row.want)
		}
	}
}

func TestEmailAddressCanMapToAKey(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, googleSpec(), Grant{"email:Ann@gmail.com", "k"})
	e.putKey(registry.Key{ID: "k"})
	e.user.email = "ann@gmail.com"
	token := e.newSession()
	e.wantOutcomeWithin(token, time.Hour, "200", 0)
	e.wantAccess(token, "k")
}

func TestUserInfoMustBeAboutTheSameUser(t *testing.T) {
	t.Parallel()
	spec := oktaSpec()
	spec.userInfo = func(*emulatedUser, []string) claims { return claims{"sub": "another", "groups": "devs"} }
	if w := newEmulator(t, spec).followSignOn(""); w.Code != http.StatusForbidden {
		t.Errorf("status %d, want 403", w.Code)
	}
}

func TestGroupsInTheIDTokenNeedNoUserInfo(t *testing.T) {
	t.Parallel()
	spec := entraSpec()
	spec.authorizePath = "/auth"
	e := newEmulator(t, spec)
	e.failing["/userinfo"] = http.StatusUnauthorized
	e.wantOutcomeWithin(e.newSession(), time.Hour, "200", 0)
}

func TestLogNamesBothIssuersOfAMismatch(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec())
	var log strings.Builder
	e.fixture = e.anotherServer(t, func(c *Config) {
		c.SignOn.Issuer = e.url + "/"
		c.Logger = slog.New(interceptor.Redacted(slog.NewTextHandler(&log, nil)))
	})
	if w := e.followSignOn(""); w.Code != http.StatusBadGateway || strings.Count(log.String(), e.url) != 2 {
		t.Errorf("status %d and log %s, want 502 and both URLs", w.Code, &log)
	}
}

func TestGroupsClaimCanBeAPath(t *testing.T) {
	t.Parallel()
	c := claims{"realm_access": map[string]any{"roles": []any{"a"}}, "https://example.com/groups": "b"}
	for name, want := range map[string]string{"realm_access.roles": "a", "https://example.com/groups": "b", "realm_access.other": ""} {
		if user, err := userOf(c, "sub", name, standard); err != nil || strings.Join(user.groups, " ") != want {
			t.Errorf("%s: groups %q, %v; want %q", name, user.groups, err, want)
		}
	}
}

func TestReadableNameCannotImitateAnotherActor(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		claims claims
		want   string
	}{
		{claims{"preferred_username": "sub", "name": "Zoë Lee"}, "Zoë Lee"},
		{claims{"name": "x) and sso (boss@example.com\u202e\n"}, "x and sso boss@example.com"},
		{claims{"name": "a" + strings.Repeat("é", readableNameMax)}, "a" + strings.Repeat("é", readableNameMax/2-1)},
		{claims{"preferred_username": "ann", "email": "ann@example.com"}, "ann@example.com"},
		{claims{"name": 5}, ""},
	} {
		if got := row.claims.readableName("sub"); got != row.want {
			t.Errorf("%v: name %q, want %q", row.claims, got, row.want)
		}
	}
}
