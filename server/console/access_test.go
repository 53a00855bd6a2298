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

// A user who signs on gets access through the provider's groups in two ways. A tenant's binding
// gives a group scopes in that tenant, which calls to "member-api" use. A Grant{group, key ID}
// gives a group the rights of an API key, which calls to "api" use.

// ssoFixture is a console with an identity provider, whose tenants and keys are registry rows.
type ssoFixture struct {
	*signOnFixture
	t    *testing.T
	rows *tenant.Rows
}

func newSSOFixture(t *testing.T, grants ...Grant) *ssoFixture {
	t.Helper()
	rows, err := tenant.NewRows(nil)
	if err != nil {
		t.Fatal(err)
	}
	s := &ssoFixture{newSignOnFixture(t), t, rows}
	s.fixture = s.anotherServer(t, func(c *Config) {
		c.SignOn.Grants = grants
		// The API responds "may resolve" if the caller has the resolve scope, and "" otherwise.
		c.API = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			call := &interceptor.Call{Context: r.Context(), Principal: &tenant.Principal{}, Method: &interceptor.Method{Scope: tenant.ScopeResolve}}
			if interceptor.Still(s.dir, call, s.now) == nil {
				_, _ = fmt.Fprint(w, "may resolve")
			}
		})
	})
	return s
}

// putTenant stores a tenant. Each binding is a group followed by its scopes.
func (s *ssoFixture) putTenant(id claim.TenantID, name string, state registry.TenantState, bindings ...string) {
	row := registry.Tenant{ID: id, Name: name, State: state}
	for _, b := range bindings {
		row.GroupBindings = append(row.GroupBindings, registry.GroupBinding{Group: strings.Fields(b)[0], Scopes: strings.Fields(b)[1:]})
	}
	s.merge(&registry.Changes{Tenants: []registry.Tenant{row}})
}

// putKey stores a key of tenant 1 with the scopes read and resolve.
func (s *ssoFixture) putKey(k registry.Key) {
	k.Tenant, k.Secret, k.Scopes = 1, registry.Hash{1}, []string{"read", "resolve"}
	s.merge(&registry.Changes{Keys: []registry.Key{k}})
}

func (s *ssoFixture) merge(c *registry.Changes) {
	s.t.Helper()
	if errs := s.rows.Merge(c); len(errs) > 0 {
		s.t.Fatal(errs)
	}
	s.dir.Swap(s.rows.Table())
}

func (s *ssoFixture) signOn(groups ...string) string {
	s.t.Helper()
	s.startSignOn(s.t)
	s.issuer.used, s.issuer.claims["groups"] = false, groups
	return sessionCookie(s.t, s.callback(s.state, s.cookie, s.code))
}

// wantAccess checks a session's key and memberships, as in "key tenant[scopes]".
// "" means that the session has ended.
func (s *ssoFixture) wantAccess(token, want string) {
	s.t.Helper()
	var id identity
	if err := json.Unmarshal(s.do(http.MethodGet, "/console/session", "", withSession(token)).Body.Bytes(), &id); err != nil {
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

// wantCall calls the API for a tenant. want is the response body, or the status if that is not 200.
func (s *ssoFixture) wantCall(token, api, tenantName, want string) {
	s.t.Helper()
	w := s.do(http.MethodPost, "/console/"+api+"/warifu.v1.S/M", "{}", withSession(token), withHeader("Connect-Protocol-Version", "1"), withHeader(tenantHeader, tenantName))
	got := w.Body.String()
	if w.Code != http.StatusOK {
		got = fmt.Sprint(w.Code)
	}
	if got != want {
		s.t.Errorf("%s for %q: %q, want %q", api, tenantName, got, want)
	}
}

func TestBindingsApplyToOpenSessions(t *testing.T) {
	t.Parallel()
	s := newSSOFixture(t)
	s.putTenant(1, "shop", registry.TenantActive, "devs read", "oncall resolve admin:platform", "leads admin:tenant")
	s.putTenant(2, "bank", registry.TenantActive, "oncall resolve", "Devs read")
	token := s.signOn("devs", "oncall", "later")
	s.wantAccess(token, "shop[read resolve]")
	s.wantCall(token, "member-api", "shop", "may resolve")
	for _, tenantName := range []string{"bank", "nobody", "", platformTenant} {
		s.wantCall(token, "member-api", tenantName, "403")
		s.wantCall(token, "api", tenantName, "403")
	}

	// A new binding applies to the open session, even in a suspended tenant.
	s.putTenant(2, "bank", registry.TenantSuspended, "later read")
	s.wantAccess(token, "bank[read] shop[read resolve]")
	s.wantCall(token, "member-api", "bank", "")
	if s.anotherServer(t, func(c *Config) { c.SignOn = nil }).isSignedIn(token) {
		t.Error("the session outlives single sign-on")
	}
	if _, ok := secrets(s.dir.Secret).parseToken(token); ok {
		t.Error("a group member's token parses as an API key's session token")
	}

	// The session loses shop with its bindings, and ends when its last tenant is being deleted.
	s.putTenant(1, "shop", registry.TenantActive, "leads admin:tenant")
	s.wantCall(token, "member-api", "shop", "403")
	s.putTenant(2, "bank", registry.TenantDeleting, "later read")
	s.wantCall(token, "member-api", "bank", "401")
}

func TestUserWithThousandsOfGroupsCanSignOn(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("g", groupMax)
	s := newSSOFixture(t, Grant{long, "k"})
	s.putTenant(1, "shop", registry.TenantActive, "zz read")
	s.putKey(registry.Key{ID: "k"})
	groups := []string{long, "zz"}
	for i := range 2000 {
		groups = append(groups, fmt.Sprint("group-", i))
	}
	s.wantAccess(s.signOn(groups...), "k shop[read resolve]")
}

// The key may resolve only for consumers under "billing/", so its scopes must not become the
// member's scopes for the whole tenant until that restriction is removed.
func TestBindingDoesNotWidenAPrefixKey(t *testing.T) {
	t.Parallel()
	s := newSSOFixture(t, Grant{"billing", "k"})
	s.putTenant(1, "shop", registry.TenantActive, "devs read")
	s.putTenant(2, "bank", registry.TenantActive, "devs read")
	s.putKey(registry.Key{ID: "k", ConsumerPrefix: "billing/"})
	token := s.signOn("billing", "devs")
	s.wantAccess(token, "k bank[read] shop[read]")
	s.wantCall(token, "member-api", "shop", "")
	s.wantCall(token, "api", "shop", "may resolve")
	s.wantCall(token, "api", "bank", "403")
	s.wantCall(s.signOn("billing"), "member-api", "shop", "403")

	s.putKey(registry.Key{ID: "k"})
	s.wantAccess(token, "k bank[read] shop[read resolve]")
}

// Key kN is the Nth rotation of k0. A grant uses its key while that is valid, and then the latest
// valid successor. A time of 1 in Revoked or Expires is long past.
func TestGroupGrantFollowsKeyRotations(t *testing.T) {
	t.Parallel()
	s := newSSOFixture(t, Grant{"first", "k0"}, Grant{"second", "k1"})
	s.putTenant(1, "shop", registry.TenantActive)
	putRotatedKey := func(n int, revoked claim.Time) {
		s.putKey(registry.Key{ID: fmt.Sprint("k", n), Origin: "k0", Rotations: n, Revoked: revoked})
	}
	s.putKey(registry.Key{ID: "k0"})
	s.putKey(registry.Key{ID: "unrelated", Origin: "other", Rotations: 9})
	putRotatedKey(1, 0)
	first, second := s.signOn("first"), s.signOn("second")
	s.wantAccess(first, "k0")

	putRotatedKey(1, 1)
	s.wantAccess(second, "") // a key does not fall back to the one that it replaced
	putRotatedKey(2, 0)
	putRotatedKey(3, 0)
	s.putKey(registry.Key{ID: "k0", Expires: 1})
	for _, token := range []string{first, s.signOn("second")} {
		s.wantAccess(token, "k3")
		s.wantCall(token, "api", "shop", "may resolve")
	}
	s.putKey(registry.Key{ID: "k0", Head: registry.Head{Deleted: true}})
	first = s.signOn("first")
	s.wantAccess(first, "k3")
	putRotatedKey(2, 1)
	putRotatedKey(3, 1)
	s.wantAccess(first, "")
}

// Each row maps the requested page to the one that the sign-on returns to. "" is the start page.
func TestDeepLinkStaysInTheConsole(t *testing.T) {
	t.Parallel()
	long := "claims?" + strings.Repeat("a=1&", deepLinkBytesMax/4-3) + "b=2"
	for next, want := range map[string]string{
		"events?id=a%26b&tenant=shop": "events?id=a%26b&tenant=shop", "?tenant=shop": "?tenant=shop", "in-doubt": "in-doubt",
		long: long, long + strings.Repeat("2", 100): "claims", "claims?a=\r\n#b": "claims?a=%0D%0A%23b",
		"//other.example": "", "/\\other.example": "", "https://other.example": "", "../../docs": "", "%2e%2e/docs": "", "oidc/start": "",
	} {
		s := newSignOnFixture(t)
		s.startSignOn(t, func(q *http.Request) { q.URL.RawQuery = url.Values{"next": {next}}.Encode() })
		if size := len(stateCookie + s.cookie); size > 4096 {
			t.Errorf("the cookie has %d bytes, want at most 4096", size)
		}
		if got := s.callback(s.state, s.cookie, s.code).Header().Get("Location"); got != Path+want {
			t.Errorf("next=%.50q redirects to %.50q, want %.50q", next, got, Path+want)
		}
	}
}
