package server_test

import (
	"fmt"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// Activity rows hold a tenant's traffic counts and histories. The purge of a deleted tenant must
// remove all of its rows and none of another tenant's, of which one full page is read.
func TestDeletedTenantLosesItsActivity(t *testing.T) {
	t.Parallel()
	rows, ctx := &activity.Memory{}, t.Context()
	in := newInstallation(t, func(c *server.Config) { c.Platform.Activity = rows })
	gone, kept := in.createTenant("gone", map[string][]string{"gone": {"claim"}}).GetId(), in.createTenant("kept", nil).GetId()
	for _, event := range []string{"a", "b", "c"} { // awaitPurge expects three records
		if _, err := in.client("gone").Claim(ctx, claimRequest(event, attemptA)); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range []int64{gone, kept} {
		for i := range activity.RowsMax + 1 { // more than one purge step can delete
			row := activity.Row{Key: fmt.Sprint("~", i), Value: []byte{1}}
			if _, err := rows.Write(ctx, activity.Batch{Tenant: claim.TenantID(id), Guard: row}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if _, err := in.platformAdmin("platform").DeleteTenant(ctx, &warifuv1.DeleteTenantRequest{Name: "gone", ExpectedId: gone, Change: changeAtVersion(1)}); err != nil {
		t.Fatal(err)
	}
	in.clock.Advance(2 * time.Minute)
	in.awaitPurge()
	for id, want := range map[int64]int{gone: 0, kept: activity.RowsMax} {
		left, err := rows.Range(ctx, activity.Range{Tenant: claim.TenantID(id), From: "~", To: "~~", Limit: activity.RowsMax})
		if err != nil || len(left) != want {
			t.Errorf("tenant %d has %d rows, %v; want %d", id, len(left), err, want)
		}
	}
}
