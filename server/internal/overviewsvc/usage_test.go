package overviewsvc

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// Claims in doubt rank first (t99), then a tenant at its quota (t98), then stored bytes (t97).
func TestTenantsThatNeedAttentionComeFirst(t *testing.T) {
	t.Parallel()
	quotas, err := quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	var configs []tenant.Config
	for id := range claim.TenantID(tenantRowsMax + 2) {
		configs = append(configs, tenant.Config{ID: id + 1, Name: fmt.Sprint("t", id+1)})
	}
	table, err := tenant.NewTable(configs)
	if err != nil {
		t.Fatal(err)
	}
	quotas.Note(97, quota.Delta{Bytes: 5000})
	quotas.Note(98, quota.Delta{Live: 2, Keys: 20, Bytes: 2000})
	quotas.Note(99, quota.Delta{Live: 1, Keys: 10, Bytes: 1000, InDoubt: 300})

	res := &warifuv1.GetOverviewResponse{}
	if New(Config{}).fillTenants(t.Context(), res); res.GetStanding() != nil {
		t.Errorf("without quotas: response = %v, want no usage totals", res)
	}
	New(Config{Quotas: quotas, QuotaDefaults: quota.Limits{Keys: 20}, Directory: tenant.NewDirectory(table)}).fillTenants(t.Context(), res)
	if !proto.Equal(res.GetStanding(), &warifuv1.Standing{LiveLeases: 3, RetainedKeys: 30, InDoubt: 300, StoredBytes: 8000}) || res.GetTenantsOmitted() != 2 {
		t.Errorf("totals = %v with %d tenants omitted, want the sum of all tenants and 2", res.GetStanding(), res.GetTenantsOmitted())
	}
	for i, want := range []string{"t99", "t98", "t97", "t1"} {
		if got := res.GetTenants()[i].GetTenant(); got != want {
			t.Errorf("row %d is %s, want %s", i, got, want)
		}
	}
}
