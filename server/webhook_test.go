package server_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func (in *installation) webhooks(key string) warifuv1connect.WebhookServiceClient {
	return warifuv1connect.NewWebhookServiceClient(in.connectClient(key))
}

// storeWebhook gives a tenant a webhook that no server would connect to.
func (in *installation) storeWebhook(id claim.TenantID) {
	rows := orPanic(in.registryStore.Load(in.t.Context(), 0)).Tenants
	row := rows[slices.IndexFunc(rows, func(t registry.Tenant) bool { return t.ID == id })]
	row.Webhook = &registry.Webhook{ID: registry.NewID(), Version: 1, URL: "secret-url", Secret: webhook.NewSecretText()}
	in.mustApply(in.registryStore.Apply(in.t.Context(), registry.Change{
		ID: registry.NewID(), Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}, Audit: []registry.AuditEntry{{Actor: "test", Action: "test"}},
	}))
}

func installWithNetwork(t *testing.T, n doubt.Network) *installation {
	t.Helper()
	in := newInstallation(t, func(c *server.Config) { c.Platform.Webhooks = n })
	in.createTenant("acme", map[string][]string{"admin": {"admin:tenant"}})
	return in
}

// The resolver and the dialer are fakes, so no address in this test is contacted.
func TestWebhookNeverConnectsToAPrivateAddress(t *testing.T) {
	t.Parallel()
	var rebound atomic.Bool
	var dials atomic.Int32
	in := installWithNetwork(t, doubt.Network{
		Allow: []string{"127.0.0.1:8443"},
		Resolve: func(_ context.Context, _, host string) ([]netip.Addr, error) {
			public, private := netip.MustParseAddr("93.184.216.34"), netip.MustParseAddr("10.0.0.7")
			switch {
			case host == "hook.example" && !rebound.Load():
				return []netip.Addr{public}, nil
			case host == "localhost":
				return []netip.Addr{netip.IPv6Loopback()}, nil
			case host == "typo.example":
				return nil, &net.DNSError{Name: host, Server: "10.0.0.2:53", IsNotFound: true}
			}
			return []netip.Addr{public, private}, nil
		},
		Dial: func(context.Context, string, string) (net.Conn, error) {
			dials.Add(1)
			return nil, errors.New("a fake")
		},
	})
	put := func(url string, dryRun bool) error {
		_, err := in.webhooks("admin").PutWebhook(t.Context(), &warifuv1.PutWebhookRequest{Url: url, Change: &warifuv1.Change{Reason: "r", DryRun: dryRun}})
		return err
	}
	for _, url := range []string{
		"", "http://hook.example", "https://user:pass@hook.example", "https://mixed.example", "https://typo.example", "https://10.0.0.7", "https://169.254.169.254",
		"https://[::ffff:10.0.0.7]", "http://localhost:8443", "http://127.0.0.1:8080", "https://[::1]", "https://0.0.0.0", "https://hook.example/" + strings.Repeat("x", 2048),
	} {
		err := put(url, false)
		if mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD); strings.Contains(err.Error(), "10.0.0.2") {
			t.Errorf("the error names the resolver: %v", err)
		}
	}
	if err := errors.Join(put("http://127.0.0.1:8443/x", true), put("https://hook.example/x", false)); err != nil {
		t.Fatal(err)
	}
	// After the webhook is stored, its name starts to resolve to a private address too.
	for _, rebind := range []bool{false, true} {
		rebound.Store(rebind)
		if res := orPanic(in.webhooks("admin").TestWebhook(t.Context(), &warifuv1.TestWebhookRequest{})); res.GetDelivered() || dials.Load() != 1 {
			t.Errorf("rebound %v: %v after %d connections, want only the one to the public address", rebind, res, dials.Load())
		}
	}
}

func TestWebhookCanBeCreatedRotatedAndDeletedWithoutLeakingSecrets(t *testing.T) {
	t.Parallel()
	signatures := make(chan int, 10)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.URL.Path == "/moved" || !strings.Contains(string(body), `"type":"webhook.test"`) {
			http.Redirect(w, r, "/hidden-path", http.StatusTemporaryRedirect)
			return
		}
		signatures <- len(strings.Fields(r.Header.Get("Webhook-Signature")))
	}))
	defer receiver.Close()
	in, ctx := installWithNetwork(t, doubt.Network{Allow: []string{"127.0.0.1"}}), t.Context()
	api := in.webhooks("admin")
	wantSignatures := func(signed int) {
		t.Helper()
		res := orPanic(api.TestWebhook(ctx, &warifuv1.TestWebhookRequest{}))
		if res.GetDelivered() != (signed > 0) || len(signatures) != min(signed, 1) || signed > 0 && <-signatures != signed {
			t.Fatalf("got %v, want a message with %d signatures", res, signed)
		}
	}
	create := &warifuv1.PutWebhookRequest{Url: receiver.URL + "/hidden-path", Change: &warifuv1.Change{Reason: "r", ChangeId: uuid.New().String()}}

	created := orPanic(api.PutWebhook(ctx, create))
	reads := fmt.Sprint(orPanic(api.PutWebhook(ctx, create)))
	wantSignatures(1)
	_, err := api.PutWebhook(ctx, &warifuv1.PutWebhookRequest{Url: receiver.URL, Change: changeAtVersion(0)})
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)

	rotated := orPanic(api.PutWebhook(ctx, &warifuv1.PutWebhookRequest{Url: create.GetUrl(), RotateSecret: true, Change: changeAtVersion(created.GetWebhook().GetVersion())}))
	wantSignatures(2) // the old secret also signs for 24 hours
	in.clock.Advance(24 * time.Hour)
	wantSignatures(1)

	moved := orPanic(api.PutWebhook(ctx, &warifuv1.PutWebhookRequest{Url: receiver.URL + "/moved", Change: changeAtVersion(rotated.GetWebhook().GetVersion())}))
	wantSignatures(0) // the redirect is not followed
	reads += fmt.Sprint(moved, orPanic(api.GetWebhook(ctx, &warifuv1.GetWebhookRequest{})))

	orPanic(api.DeleteWebhook(ctx, &warifuv1.DeleteWebhookRequest{Change: changeAtVersion(moved.GetWebhook().GetVersion())}))
	_, err = api.DeleteWebhook(ctx, &warifuv1.DeleteWebhookRequest{Change: changeAtVersion(moved.GetWebhook().GetVersion())})
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)

	audit := fmt.Sprint(orPanic(in.tenantAdmin("admin").ListAudit(ctx, &warifuv1.ListAuditRequest{})))
	if created.GetSecret() == "" || rotated.GetSecret() == "" || rotated.GetSecret() == created.GetSecret() {
		t.Errorf("secrets = %q and %q, want two different ones", created.GetSecret(), rotated.GetSecret())
	}
	if all := reads + audit + in.log.String(); strings.Contains(all, "whsec_") || strings.Contains(audit, "hidden-path") || !strings.Contains(audit, "webhook.rotate") {
		t.Errorf("a secret appears again, or an audit entry is missing:\n%s", all)
	}
}

// A key cannot have both a consumer prefix and the scope that the webhook needs.
func TestPrefixKeyCannotUseTheWebhook(t *testing.T) {
	t.Parallel()
	in := installWithNetwork(t, doubt.Network{})
	in.storeWebhook(4)
	in.keys["prefix"] = orPanic(in.tenantAdmin("admin").CreateKey(t.Context(), &warifuv1.CreateKeyRequest{
		Scopes: []string{"claim", "read", "resolve"}, ConsumerPrefix: "pay", Change: changeAtVersion(0),
	})).GetSecret()
	api := in.webhooks("prefix")
	_, getErr := api.GetWebhook(t.Context(), &warifuv1.GetWebhookRequest{})
	_, putErr := api.PutWebhook(t.Context(), &warifuv1.PutWebhookRequest{Change: changeAtVersion(1)})
	_, testErr := api.TestWebhook(t.Context(), &warifuv1.TestWebhookRequest{})
	_, deleteErr := api.DeleteWebhook(t.Context(), &warifuv1.DeleteWebhookRequest{Change: changeAtVersion(1)})
	for _, err := range []error{getErr, putErr, testErr, deleteErr} {
		mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
	}
}
