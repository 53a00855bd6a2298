package warifutest_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// refreshAfter is the policy refresh interval that the real server sends to clients.
const refreshAfter = 30 * time.Second

// During an outage, failing open runs events without deduplication, and failing closed returns an
// error. A client configured to fail closed keeps doing so, even when the new policy fails open.
func TestPolicyChangeReachesClientsWithinTheRefreshInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		srv := warifutest.NewServer(t)
		srv.Consumer("inventory", warifutest.Policy{Lease: time.Minute, Labels: []string{"stock", "loadtest"}})
		c, strict := srv.Client(), srv.Client(warifu.WithFailurePolicy(warifu.FailClosed))
		for _, client := range []*warifu.Client{c, strict} {
			if _, err := client.Claim(t.Context(), orderEvent("e")); err != nil {
				t.Fatal(err)
			}
		}
		policy := func(client *warifu.Client, consumer string) warifu.Policy {
			p, err := client.Policy(t.Context(), consumer)
			if err != nil {
				t.Fatal(err)
			}
			return p
		}
		old := policy(c, "inventory")
		if old.OnUnavailable != warifu.FailClosed || old.Hold || old.LeaseDefault != time.Minute || old.Version == "" || !old.Declared ||
			!slices.Equal(old.Labels, []string{"loadtest", "stock"}) {
			t.Errorf("initial policy = %+v, want the declared lease and sorted labels, failing closed", old)
		}
		if p := policy(c, "undeclared"); p.Version == "" || p.Declared || p.Labels != nil || p.LeaseDefault != 30*time.Second {
			t.Errorf("undeclared consumer's policy = %+v, want the defaults", p)
		}
		for _, change := range []warifutest.Policy{{FailOpen: true}, {Hold: true}} {
			srv.Consumer("inventory", change)
			time.Sleep(refreshAfter)
			synctest.Wait()
			now := policy(c, "inventory")
			if (now.OnUnavailable == warifu.FailOpen) != change.FailOpen || now.Hold != change.Hold || now.Version == old.Version {
				t.Errorf("%s after the change to %+v, the policy is %+v; want the change and a new version", refreshAfter, change, now)
			}
			if p := policy(strict, "inventory"); p.OnUnavailable != warifu.FailClosed || p.Version != now.Version {
				t.Errorf("fail-closed client's policy = %+v, want the new version, still failing closed", p)
			}
			old = now
		}
	})
}
