package claimsvc

import (
	"context"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

// The tenant cache does not know the consumer, so Key asks the Syncer to refresh it, which fails.
// A restarted server finds queued requests whose clients have left. They must not count as an outage.
func TestCanceledLookupOfAConsumerNameIsNoOutage(t *testing.T) {
	t.Parallel()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	table, err := tenant.NewTable(nil)
	if err != nil {
		t.Fatal(err)
	}
	syncer, err := tenant.NewSyncer(tenant.SyncConfig{
		Registry: struct{ registry.Registry }{}, Directory: tenant.NewDirectory(table), Configured: table, Clock: time.Now,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := syncer.Run(canceled); err != nil { // a stopped Syncer fails every refresh
		t.Fatal(err)
	}
	s := &Service{cfg: Config{Syncer: syncer}}
	for ctx, want := range map[context.Context]warifuv1.Reason{
		t.Context(): warifuv1.Reason_REASON_STORE_UNAVAILABLE,
		canceled:    warifuv1.Reason_REASON_CANCELED,
	} {
		call := &interceptor.Call{Principal: &tenant.Principal{Stored: true, Tenant: &tenant.Tenant{ID: 1}}}
		_, got := newCallState(ctx, s, call, &warifuv1.ClaimRequest{Consumer: "orders"}).Key("orders", "e")
		if got == nil || got.Reason != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
