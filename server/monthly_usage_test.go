package server_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/claim"
)

// A purge deletes a deleted tenant's data, but must keep its usage for billing.
func TestMonthlyUsageOutlivesTenant(t *testing.T) {
	quotas, err := quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		id := r.createTenant("acme", map[string][]string{"acme": {"claim"}}).GetId()
		// The quota is 3 records, so d and e exceed it.
		r.sendClaims("acme", "mail", "a", "b", "c")
		r.sendClaims("acme", "mail", "d", "e")
		time.Sleep(11 * time.Second) // a sample of the stored bytes
		r.sendClaims("acme", "mail", "a")
		// The tenant's ID, whether it is deleted, its decisions and its peak bytes.
		want := fmt.Sprintf(`%d true granted=3 duplicate=1 quota_exceeded=2 %d`, id, quotas.Usage(claim.TenantID(id), &quota.Limits{}).Bytes)
		wantLastRow := func(name string) {
			t.Helper()
			res, err := r.activityClient("platform").ListMonthlyUsage(t.Context(), &warifuv1.ListMonthlyUsageRequest{})
			if err != nil {
				t.Fatal(err)
			}
			rows := res.GetTenants()
			last := rows[len(rows)-1]
			got := fmt.Sprintf("%d %t %s %d", last.GetTenantId(), last.GetDeleted(), totalsText(last.GetTotals()), last.GetPeakStoredBytes())
			busy := slices.IndexFunc(rows, func(row *warifuv1.TenantTraffic) bool { return len(row.GetTotals()) > 0 })
			if got != want || last.GetTenant() != name || busy != len(rows)-1 {
				t.Errorf("got %v, want only %q %s", rows, name, want)
			}
		}

		if _, err := r.platformAdmin("platform").DeleteTenant(t.Context(), &warifuv1.DeleteTenantRequest{Name: "acme", ExpectedId: id, Change: changeAtVersion(1)}); err != nil {
			t.Fatal(err)
		}
		awaitTrafficFlush()
		wantLastRow("acme")
		r.clock.Advance(2 * time.Minute)
		r.awaitPurge()
		r.createTenant("acme", nil)
		// The purge removes the name, so a new tenant "acme" does not inherit the usage.
		wantLastRow("")
	}, func(c *server.Config) { c.Quotas, c.QuotaDefaults.Keys = quotas, 3 })
}
