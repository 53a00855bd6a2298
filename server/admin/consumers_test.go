package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

func TestConsumerLimitBlocksNewConsumersButNotUpdates(t *testing.T) {
	t.Parallel()
	w := newRetentionFixture(t) // declares "orders"
	var rows []registry.Write[registry.Consumer]
	for i := range consumersMax - 1 {
		rows = append(rows, registry.Put(registry.Consumer{Tenant: 4, Name: fmt.Sprint("c", i)}))
	}
	for chunk := range slices.Chunk(rows, registry.ChangeRowsMax/2) {
		w.change(registry.Change{Consumers: chunk})
	}
	service := &tenantService{w.newAdmin("a", &crashingProcess{replacesLeft: -1}, nil)}
	call := &interceptor.Call{Context: t.Context(), Principal: &tenant.Principal{KeyID: "admin", Scopes: tenant.ScopeAdminTenant}}
	put := func(name string, version int64) error {
		_, err := service.PutConsumer(call, &warifuv1.PutConsumerRequest{
			Tenant: "acme", Name: name, Change: &warifuv1.Change{Reason: "test", ExpectedVersion: version},
		})
		return err
	}
	if err := put("orders", 1); err != nil {
		t.Errorf("update an existing consumer: %v", err)
	}
	if err := put("new", 0); err == nil || !strings.Contains(err.Error(), "limit") {
		t.Errorf("add a consumer: got %v, want the limit error", err)
	}
}
