package server_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func (in *installation) sessions(key string) warifuv1connect.SessionServiceClient {
	return warifuv1connect.NewSessionServiceClient(in.connectClient(key))
}

// storeSession stores a person's session, as the console does after single sign-on. If keyID is not
// empty, a group maps to that key.
func (in *installation) storeSession(person, keyID string, groups ...string) {
	in.t.Helper()
	owner := session.Owner{KeyID: "sso_" + randomText(32), Person: person, Name: "name of " + person, Created: 1, Groups: in.dir.Table().Groups(groups)}
	if keyID != "" {
		owner.KeyID, owner.Group = keyID, "mapped"
	}
	name := registry.SessionNotePrefix + owner.KeyID + "/" + uuid.New().String()
	if err := in.registryStore.PutNote(in.t.Context(), name, orPanic(json.Marshal(owner)), time.Hour); err != nil {
		in.t.Fatal(err)
	}
}

func (in *installation) keyID(name string) string { return strings.Split(in.keys[name], "_")[2] }

// wantSessions compares sessions in the form "person[tenants] hasKeyID".
func (in *installation) wantSessions(key string, request *warifuv1.ListSessionsRequest, want ...string) {
	in.t.Helper()
	res, err := in.sessions(key).ListSessions(in.t.Context(), request)
	var got []string
	for _, s := range res.GetSessions() {
		got = append(got, fmt.Sprint(s.GetPerson(), s.GetTenants(), s.GetKeyId() != ""))
	}
	if slices.Sort(got); err != nil || !slices.Equal(got, want) {
		in.t.Errorf("%s lists %q, %v; want %q", key, got, err, want)
	}
}

// installTwoTeams binds the group devs to the tenant acme, and bankers to bank. Ann has two
// sessions. Cat and Olga also have the access of an API key: bank's, and the platform's.
func installTwoTeams(t *testing.T) *installation {
	t.Helper()
	in := newInstallation(t, withConsole)
	in.createTenant("acme", map[string][]string{"acme": {"admin:tenant", "read"}, "acme viewer": {"read"}})
	in.createTenant("bank", map[string][]string{"bank": {"admin:tenant", "read"}})
	in.bindGroup("acme", "devs", "read")
	in.bindGroup("bank", "bankers", "read")
	in.storeSession("ann@example.com", "", "devs")
	in.storeSession("ann@example.com", "", "devs")
	in.storeSession("bob", "", "devs", "bankers")
	in.storeSession("cat", in.keyID("bank"), "devs")
	in.storeSession("dan", "", "bankers")
	in.storeSession("olga", in.keyID("platform"), "devs")
	return in
}

// A tenant admin sees neither a person's other tenants and keys, nor a platform admin's session.
func TestTenantAdminListsOnlySessionsWithAccessToTheTenant(t *testing.T) {
	t.Parallel()
	in := installTwoTeams(t)
	const ann = "ann@example.com[acme] false"
	in.wantSessions("acme", &warifuv1.ListSessionsRequest{}, ann, ann, "bob[acme] false", "cat[acme] false")
	in.wantSessions("acme", &warifuv1.ListSessionsRequest{Search: in.keyID("bank")})
	in.wantSessions("platform", &warifuv1.ListSessionsRequest{Tenant: "bank"}, "bob[bank] false", "cat[bank] true", "dan[bank] false")
	in.wantSessions("platform", &warifuv1.ListSessionsRequest{Search: " ANN@"}, ann, ann)
	in.wantSessions("platform", &warifuv1.ListSessionsRequest{},
		ann, ann, "bob[acme bank] false", "cat[acme bank] true", "dan[bank] false", "olga[acme] true")
}

func TestTenantAdminEndsOnlySessionsWithoutOtherAccess(t *testing.T) {
	t.Parallel()
	in := installTwoTeams(t)
	for _, row := range []struct {
		key, person string
		dryRun      bool
		ended       int
		denied      bool
	}{
		// The rows run in order. Dan and Olga are invisible to acme, and a name must match in full.
		{key: "acme viewer", person: "ann@example.com", denied: true},
		{key: "acme", person: "bob", denied: true},
		{key: "acme", person: "cat", denied: true},
		{key: "acme", person: "dan"},
		{key: "acme", person: "olga"},
		{key: "acme", person: "ann"},
		{key: "acme", person: "ann@example.com", dryRun: true, ended: 2},
		{key: "acme", person: "Ann@example.com", ended: 2},
		{key: "acme", person: "ann@example.com"},
		{key: "platform", person: "name of bob", ended: 1},
	} {
		change := changeAtVersion(0)
		change.DryRun = row.dryRun
		res, err := in.sessions(row.key).EndSessions(t.Context(), &warifuv1.EndSessionsRequest{Person: row.person, Change: change})
		if row.denied {
			mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
		} else if err != nil || len(res.GetSessions()) != row.ended {
			t.Errorf("%+v: %d sessions ended, %v; want the row's count", row, len(res.GetSessions()), err)
		}
	}
	in.wantSessions("platform", &warifuv1.ListSessionsRequest{}, "cat[acme bank] true", "dan[bank] false", "olga[acme] true")
}

func TestKeyWithAConsumerPrefixListsNoSessions(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	acme := in.createTenant("acme", nil)
	text, key := tenant.NewKey("test") // the API creates no admin key with a prefix
	in.keys["prefix"] = text
	orPanic(in.registryStore.Apply(t.Context(), registry.Change{
		ID: registry.NewID(), Audit: []registry.AuditEntry{{Actor: "test", Action: "test"}},
		Keys: []registry.Write[registry.Key]{registry.Put(registry.Key{
			ID: key.ID, Tenant: claim.TenantID(acme.GetId()), Secret: key.SecretSHA256, Scopes: []string{"admin:tenant"}, ConsumerPrefix: "a",
		})},
	}))
	in.bindGroup("acme", "devs", "read") // also reloads the keys
	_, err := in.sessions("prefix").ListSessions(t.Context(), &warifuv1.ListSessionsRequest{})
	mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
}

func TestEndSessionsNeedsExactlyOneSelector(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	for _, text := range []string{"", "both"} {
		_, err := in.sessions("platform").EndSessions(t.Context(), &warifuv1.EndSessionsRequest{Id: text, Person: text, Change: changeAtVersion(0)})
		mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	}
}

func TestEndedKeySessionIsRefusedAndAudited(t *testing.T) {
	t.Parallel()
	in := newInstallation(t, withConsole)
	in.createTenant("acme", map[string][]string{"acme": {"admin:tenant", "read"}})
	lost := &browser{testServer: in.testServer}
	lost.signIn("acme")
	listed := orPanic(in.sessions("acme").ListSessions(t.Context(), &warifuv1.ListSessionsRequest{})).GetSessions()
	if len(listed) != 1 || listed[0].GetKeyId() != in.keyID("acme") {
		t.Fatalf("sessions %v, want the key's one", listed)
	}
	kept := &browser{testServer: in.testServer}
	kept.signIn("acme")
	orPanic(in.sessions("acme").EndSessions(t.Context(), &warifuv1.EndSessionsRequest{Id: listed[0].GetId(), Change: changeAtVersion(0)}))
	in.clock.Advance(5 * time.Second) // the session cache expires
	for b, want := range map[*browser]int{lost: http.StatusUnauthorized, kept: http.StatusOK} {
		if got := b.do(http.MethodGet, "/warifu/console/session", "").Code; got != want {
			t.Errorf("status %d, want %d", got, want)
		}
	}
	entry := orPanic(in.tenantAdmin("acme").ListAudit(t.Context(), &warifuv1.ListAuditRequest{})).GetEntries()[0]
	if entry.GetAction() != "session.end" || entry.GetTarget() != listed[0].GetId() {
		t.Errorf("the last audit entry is %v, want the end of the session", entry)
	}

	// The sessions of a revoked key are no longer listed.
	orPanic(in.tenantAdmin("acme").RevokeKey(t.Context(), &warifuv1.RevokeKeyRequest{Id: in.keyID("acme"), Change: changeAtVersion(0)}))
	in.wantSessions("platform", &warifuv1.ListSessionsRequest{})
}

func TestListSessionsPagesBeyondOneRegistryRead(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	const count = 2*registry.NotesMax + 300
	for i := range count {
		keyID := ""
		if i%2 == 0 {
			keyID = in.keyID("platform")
		}
		in.storeSession(fmt.Sprint("person-", i), keyID)
	}
	people, rows := map[string]bool{}, 0
	for request := (&warifuv1.ListSessionsRequest{PageSize: 500}); rows == 0 || request.GetPageToken() != ""; {
		page := orPanic(in.sessions("platform").ListSessions(t.Context(), request))
		for _, s := range page.GetSessions() {
			people[s.GetPerson()] = true
		}
		if rows += len(page.GetSessions()); rows == 0 || rows > count {
			break
		}
		request.PageToken = page.GetNextPageToken()
	}
	if rows != count || len(people) != count {
		t.Errorf("%d rows of %d people, want %d", rows, len(people), count)
	}
}
