package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// teams is a console with a provider, whose tenants and keys are registry rows.
type teams struct {
	*signedOn
	t    *testing.T
	rows *tenant.Rows
}

func newTeams(t *testing.T, grants ...Grant) *teams {
	t.Helper()
	rows, err := tenant.NewRows(nil)
	if err != nil {
		t.Fatal(err)
	}
	s := &teams{beginSignOn(t), t, rows}
	s.rig = s.second(t, func(c *Config) {
		c.SignOn.Grants = grants
		c.API = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			call := &interceptor.Call{Context: r.Context(), Principal: &tenant.Principal{}, Method: &interceptor.Method{Scope: tenant.ScopeResolve}}
			if interceptor.Still(s.dir, call, s.now) == nil {
				_, _ = fmt.Fprint(w, "may resolve")
			}
		})
	})
	return s
}

// tenant stores a tenant. Each binding is a group followed by its scopes.
func (s *teams) tenant(id claim.TenantID, name string, state registry.TenantState, bindings ...string) {
	row := registry.Tenant{ID: id, Name: name, State: state}
	for _, b := range bindings {
		row.GroupBindings = append(row.GroupBindings, registry.GroupBinding{Group: strings.Fields(b)[0], Scopes: strings.Fields(b)[1:]})
	}
	s.merge(&registry.Changes{Tenants: []registry.Tenant{row}})
}

// key stores a key of tenant 1 with the scopes read and resolve.
func (s *teams) key(k registry.Key) {
	k.Tenant, k.Secret, k.Scopes = 1, registry.Hash{1}, []string{"read", "resolve"}
	s.merge(&registry.Changes{Keys: []registry.Key{k}})
}

func (s *teams) merge(c *registry.Changes) {
	s.t.Helper()
	if errs := s.rows.Merge(c); len(errs) > 0 {
		s.t.Fatal(errs)
	}
	s.dir.Swap(s.rows.Table())
}

func (s *teams) signOn(groups ...string) string {
	s.t.Helper()
	s.begin(s.t)
	s.issuer.used, s.issuer.claims["groups"] = false, groups
	return cookieOf(s.t, s.callback(s.state, s.cookie, s.code))
}

// want checks a session's key and memberships. "" means that the session has ended.
func (s *teams) want(token, want string) {
	s.t.Helper()
	var id identity
	if err := json.Unmarshal(s.do(http.MethodGet, "/console/session", "", cookie(token)).Body.Bytes(), &id); err != nil {
		s.t.Fatal(err)
	}
	got := id.KeyID
	for _, m := range id.Memberships {
		got += fmt.Sprint(" ", m.Tenant, m.Scopes)
	}
	if got = strings.TrimSpace(got); got != want {
		s.t.Errorf("access %q, want %q", got, want)
	}
}

func (s *teams) wantCall(token, api, shown, want string) {
	s.t.Helper()
	w := s.do(http.MethodPost, "/console/"+api+"/warifu.v1.S/M", "{}", cookie(token), with("Connect-Protocol-Version", "1"), with(tenantHeader, shown))
	got := w.Body.String()
	if w.Code != http.StatusOK {
		got = fmt.Sprint(w.Code)
	}
	if got != want {
		s.t.Errorf("%s for %q: %q, want %q", api, shown, got, want)
	}
}

func TestBindingsApplyToOpenSessions(t *testing.T) {
	t.Parallel()
	s := newTeams(t)
	s.tenant(1, "shop", registry.TenantActive, "devs read", "oncall resolve admin:platform", "leads admin:tenant")
	s.tenant(2, "bank", registry.TenantActive, "oncall resolve", "Devs read")
	token := s.signOn("devs", "oncall", "later")
	s.want(token, "shop[read resolve]")
	s.wantCall(token, "member-api", "shop", "may resolve")
	for _, shown := range []string{"bank", "nobody", "", platformTenant} {
		s.wantCall(token, "member-api", shown, "403")
		s.wantCall(token, "api", shown, "403")
	}

	s.tenant(2, "bank", registry.TenantSuspended, "later read")
	s.want(token, "bank[read] shop[read resolve]")
	s.wantCall(token, "member-api", "bank", "")
	if s.second(t, func(c *Config) { c.SignOn = nil }).lives(token) {
		t.Error("the session outlives single sign-on")
	}
	// An earlier release looks the token's key up, and must not find one.
	if _, ok := secrets(s.dir.Secret).parseToken(token); ok {
		t.Error("the token passes for an API key's")
	}

	s.tenant(1, "shop", registry.TenantActive, "leads admin:tenant")
	s.wantCall(token, "member-api", "shop", "403")
	s.tenant(2, "bank", registry.TenantDeleting, "later read")
	s.wantCall(token, "member-api", "bank", "401")
}

func TestSessionFitsWithManyGroups(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("g", groupMax)
	s := newTeams(t, Grant{long, "k"})
	s.tenant(1, "shop", registry.TenantActive, "zz read")
	s.key(registry.Key{ID: "k"})
	groups := []string{long, "zz"}
	for i := range 2000 {
		groups = append(groups, fmt.Sprint("group-", i))
	}
	s.want(s.signOn(groups...), "k shop[read resolve]")
}

func TestBindingDoesNotWidenAPrefixKey(t *testing.T) {
	t.Parallel()
	s := newTeams(t, Grant{"billing", "k"})
	s.tenant(1, "shop", registry.TenantActive, "devs read")
	s.tenant(2, "bank", registry.TenantActive, "devs read")
	s.key(registry.Key{ID: "k", ConsumerPrefix: "billing/"})
	token := s.signOn("billing", "devs")
	s.want(token, "k bank[read] shop[read]")
	s.wantCall(token, "member-api", "shop", "")
	s.wantCall(token, "api", "shop", "may resolve")
	s.wantCall(token, "api", "bank", "403")
	s.wantCall(s.signOn("billing"), "member-api", "shop", "403")

	s.key(registry.Key{ID: "k"})
	s.want(token, "k bank[read] shop[read resolve]")
}

func TestGrantFollowsRotations(t *testing.T) {
	t.Parallel()
	s := newTeams(t, Grant{"first", "k0"}, Grant{"second", "k1"})
	s.tenant(1, "shop", registry.TenantActive)
	rotation := func(n int, revoked claim.Time) {
		s.key(registry.Key{ID: fmt.Sprint("k", n), Origin: "k0", Rotations: n, Revoked: revoked})
	}
	s.key(registry.Key{ID: "k0"})
	s.key(registry.Key{ID: "unrelated", Origin: "other", Rotations: 9})
	rotation(1, 0)
	first, second := s.signOn("first"), s.signOn("second")
	s.want(first, "k0")

	rotation(1, 1)
	s.want(second, "") // a key does not fall back to the one that it replaced
	rotation(2, 0)
	rotation(3, 0)
	s.key(registry.Key{ID: "k0", Expires: 1})
	for _, token := range []string{first, s.signOn("second")} {
		s.want(token, "k3")
		s.wantCall(token, "api", "shop", "may resolve")
	}
	s.key(registry.Key{ID: "k0", Head: registry.Head{Deleted: true}})
	first = s.signOn("first")
	s.want(first, "k3")
	rotation(2, 1)
	rotation(3, 1)
	s.want(first, "")
}

func TestDeepLinkStaysInTheConsole(t *testing.T) {
	t.Parallel()
	long := "claims?" + strings.Repeat("a=1&", deepLinkBytesMax/4-3) + "b=2"
	for next, want := range map[string]string{
		"events?id=a%26b&tenant=shop": "events?id=a%26b&tenant=shop", "?tenant=shop": "?tenant=shop", "in-doubt": "in-doubt",
		long: long, long + strings.Repeat("2", 100): "claims", "claims?a=\r\n#b": "claims?a=%0D%0A%23b",
		"//other.example": "", "/\\other.example": "", "https://other.example": "", "../../docs": "", "%2e%2e/docs": "", "oidc/start": "",
	} {
		s := beginSignOn(t)
		s.begin(t, func(q *http.Request) { q.URL.RawQuery = url.Values{"next": {next}}.Encode() })
		if size := len(stateCookie + s.cookie); size > 4096 {
			t.Errorf("the cookie has %d bytes", size)
		}
		if got := s.callback(s.state, s.cookie, s.code).Header().Get("Location"); got != Path+want {
			t.Errorf("%.50q leads to %.50q", next, got)
		}
	}
}
