package server_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
)

// Only a platform admin sees the totals of all tenants and the server's own figures.
func TestOverviewShowsATenantOnlyItsOwnFigures(t *testing.T) {
	t.Parallel()
	in := newInstallation(t, func(c *server.Config) {
		c.QuotaDefaults.Keys = 2
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }}); err != nil {
			t.Fatal(err)
		}
	})
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}})
	in.keys["tenants"] = in.platformKey("admin:tenant", "read")
	// overview summarizes a response: the count of each decision, the stored records
	// ("keeps"), and whether it has server figures. On an error it returns the reason.
	overview := func(key, name string) string {
		m, err := warifuv1connect.NewOverviewServiceClient(in.connectClient(key)).GetOverview(t.Context(), &warifuv1.GetOverviewRequest{Tenant: name})
		if err != nil {
			return errorInfo(t, err).GetReason().String()
		}
		sums := map[string]int64{}
		for _, d := range m.GetDecisions() {
			for _, n := range d.GetCounts() {
				sums[d.GetDecision()] += n
			}
		}
		text := ""
		for _, d := range slices.Sorted(maps.Keys(sums)) {
			text += fmt.Sprint(d, " ", sums[d], " ")
		}
		for _, f := range m.GetFigures() {
			if f.GetName() == "breaker_state" && f.GetValue() != 0 {
				t.Error("the circuit breaker is open although the store is healthy")
			}
		}
		if st := m.GetStanding(); name != "" || key != "platform" { // of one tenant
			if st.GetLiveLeases() != st.GetRetainedKeys() || st.GetInDoubt() != 0 {
				t.Errorf("%s about %q: usage = %v, want a live lease per record and none in doubt", key, name, st)
			}
			text += fmt.Sprint("keeps ", st.GetRetainedKeys(), " ")
		} else {
			text += fmt.Sprint("all keep ", st.GetRetainedKeys(), " ")
		}
		if ofPlatform := key == "platform" || key == "tenants"; (m.GetServer() != "") != ofPlatform {
			t.Errorf("%s about %q: server name = %q, want one only for platform keys", key, name, m.GetServer())
		}
		if !m.GetStartTime().AsTime().Equal(in.clock.Now()) {
			t.Errorf("start time = %v, want now", m.GetStartTime().AsTime())
		}
		if len(m.GetFigures()) > 0 || len(m.GetP99Seconds()) > 0 {
			text += "and the server"
		}
		return text
	}
	claim := func(key, event string) {
		_, _ = in.client(key).Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "orders", EventId: event, AttemptId: uuid.New().String()})
	}
	for range 3 {
		claim("shop", "e")
	}
	claim("acme", "e")
	claim("acme", "") // is invalid, and so has no decision
	_, err := in.client("shop").BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
		{Consumer: "orders", EventId: "f", AttemptId: uuid.New().String()}, {Consumer: "orders", EventId: "e", AttemptId: uuid.New().String()},
	}})
	if err != nil {
		t.Fatal(err)
	}
	claim("shop", "over its quota")
	// The tenant shop was granted e and f, claimed e three more times, and then exceeded its quota of 2 records.
	const shop, acme = "granted 2 in_progress 3 quota_exceeded 1 keeps 2 ", "failed 1 granted 1 keeps 1 "
	poll.Eventually(t, "the decision counts to be published", func() bool {
		select {
		case <-in.paused:
		default:
		}
		return strings.Contains(overview("shop", ""), "granted")
	})
	for _, row := range []struct{ key, name, want string }{ // name is the tenant in the request
		{"shop", "", shop},
		{"shop", "shop", shop},
		{"shop", "acme", "REASON_NOT_FOUND"},
		{"shop", "nobody", "REASON_NOT_FOUND"},
		{"acme", "", acme},
		{"acme", "shop", "REASON_NOT_FOUND"},
		{"platform", "", "failed 1 granted 3 in_progress 3 quota_exceeded 1 all keep 3 and the server"},
		{"platform", "acme", acme},
		{"platform", "shop", shop},
		{"platform", "nobody", "REASON_NOT_FOUND"},
		{"tenants", "", "REASON_INVALID_FIELD"},
		{"tenants", "acme", acme},
		{"claim only", "", "REASON_PERMISSION_DENIED"},
	} {
		if got := overview(row.key, row.name); got != row.want {
			t.Errorf("%s about %q: %s, want %s", row.key, row.name, got, row.want)
		}
	}
}
