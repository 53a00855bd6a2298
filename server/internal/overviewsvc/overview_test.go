package overviewsvc

import (
	"testing"
	"time"

	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// TestStanding: each sum is of its own figure, and of all tenants that are asked about.
func TestStanding(t *testing.T) {
	t.Parallel()
	quotas, err := quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	table, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop"}, {ID: 2, Name: "bank"}})
	if err != nil {
		t.Fatal(err)
	}
	s := New(Config{Quotas: quotas, Directory: tenant.NewDirectory(table)})
	quotas.Note(1, quota.Delta{Live: 1, Keys: 10, InDoubt: 100})
	quotas.Note(2, quota.Delta{Live: 2, Keys: 20, InDoubt: 200})
	for name, row := range map[string]struct {
		of   func(func(claim.TenantID))
		want [3]int64
	}{
		"one": {func(each func(claim.TenantID)) { each(2) }, [3]int64{2, 20, 200}},
		"all": {s.everyTenant, [3]int64{3, 30, 300}},
	} {
		st := s.usage(row.of)
		if got := [3]int64{st.GetLiveLeases(), st.GetRetainedKeys(), st.GetInDoubt()}; got != row.want || st.GetCountedAt() != nil {
			t.Errorf("%s: %v, not %v (counted at %v)", name, got, row.want, st.GetCountedAt())
		}
	}
	if st := New(Config{}).usage(s.everyTenant); st != nil {
		t.Errorf("nobody counts: %v", st)
	}
}
