//go:build !race

package server_test

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/interceptor"
)

// Every procedure is called from a console tab that names another tenant, which must get 403.
// It is also called as a member of a single sign-on group with another tenant in the request,
// which must get the same response as for a tenant that does not exist.
func TestNoSessionReachesAnotherTenant(t *testing.T) {
	t.Parallel()
	in := newInstallation(t, withConsole)
	victim := in.createVictimTenant()
	in.createTenant("intruder", map[string][]string{"intruder": {"claim", "read", "resolve", "admin:tenant"}})
	in.bindGroup("intruder", "intruders", "claim", "read", "resolve", "admin:tenant")
	prefixed, err := in.tenantAdmin("victim").CreateKey(t.Context(), &warifuv1.CreateKeyRequest{Scopes: []string{"read"}, ConsumerPrefix: "x", Change: changeAtVersion(0)})
	if err != nil {
		t.Fatal(err)
	}
	in.keys["prefix"] = prefixed.GetSecret()
	intruder, prefix := &browser{testServer: in.testServer}, &browser{testServer: in.testServer}
	intruder.signIn("intruder")
	prefix.signIn("prefix")
	member := interceptor.WithSession(t.Context(), interceptor.Session{Person: "eve", Tenant: "intruder", Groups: in.dir.Table().Groups([]string{"intruders"})})

	before := in.dumpTenant(4) // the victim's data
	for _, service := range services() {
		for i := range service.Methods().Len() {
			method := service.Methods().Get(i)
			path := fmt.Sprintf("/%s/%s", service.FullName(), method.Name())
			for _, tab := range []struct {
				*browser
				api string
			}{{intruder, "api"}, {intruder, "member-api"}, {prefix, "member-api"}} {
				w := tab.do(http.MethodPost, "/warifu/console/"+tab.api+path, "{}",
					"Content-Type", "application/json", "Connect-Protocol-Version", "1", "Warifu-Tenant", "victim")
				if w.Code != http.StatusForbidden {
					t.Errorf("%s%s: status %d, want 403: %s", tab.api, path, w.Code, w.Body)
				}
			}
			if method.Input().Fields().ByName("tenant") == nil {
				continue
			}
			call := func(named resourceNames) string {
				m := dynamicpb.NewMessage(method.Input())
				in.fillRequest(m, &named, []protoreflect.Name{"tenant"})
				req := httptest.NewRequestWithContext(member, http.MethodPost, path, bytes.NewReader(orPanic(protojson.Marshal(m))))
				req.Header.Set("Content-Type", "application/json")
				req.Header.Set("X-Request-Id", "r")
				w := httptest.NewRecorder()
				in.server.Handler().ServeHTTP(w, req)
				if w.Code == http.StatusUnauthorized {
					t.Fatalf("%s: the member is not signed in", path)
				}
				return fmt.Sprint(w.Code, " ", named.normalize(t, w.Body.String()))
			}
			if got, want := call(victim), call(absentNames(victim)); got != want {
				t.Errorf("%s, naming another tenant:\n%s\nnaming an absent one:\n%s\nwant the same response", path, got, want)
			}
		}
	}
	if after := in.dumpTenant(4); after != before {
		t.Errorf("the other tenant had\n%s\nand has\n%s", before, after)
	}
}
