package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// trafficFixture is an installation whose store can have more servers. It needs a
// synctest bubble, in which the wait for a flush takes no time.
type trafficFixture struct {
	*installation
	cfg   server.Config
	store *degradedStore
}

// degradedStore simulates conditions that the in-memory store cannot have.
type degradedStore struct {
	storage.Store
	suspect, hung, full atomic.Bool
}

func (s *degradedStore) Ready(ctx context.Context) error {
	switch {
	case s.hung.Load():
		<-ctx.Done()
		return storage.ErrUnavailable
	case s.full.Load():
		return storage.ErrFull
	}
	return s.Store.Ready(ctx)
}

func (s *degradedStore) Stats(ctx context.Context) (storage.Stats, error) {
	if s.hung.Load() {
		<-ctx.Done()
		return storage.Stats{}, storage.ErrUnavailable
	}
	stats, err := s.Store.Stats(ctx)
	stats.ClockSuspect = s.suspect.Load()
	return stats, err
}

func withTraffic(t *testing.T, test func(*trafficFixture), opts ...option) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &trafficFixture{}
		r.installation = newInstallation(t, func(c *server.Config) {
			r.store = &degradedStore{Store: c.Store}
			c.Store, c.Platform.Activity = r.store, &activity.Memory{}
			for _, opt := range opts {
				opt(c)
			}
			r.cfg = *c
		})
		test(r)
	})
}

// startAnotherServer runs another server on the same store. It has no journal.
func (r *trafficFixture) startAnotherServer() (other *testServer, stop func()) {
	r.t.Helper()
	cfg, platform := r.cfg, *r.cfg.Platform
	platform.Owner = uuid.New().String()
	cfg.Platform, cfg.Registry, cfg.Journal = &platform, nil, nil
	s, err := server.New(cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(r.t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			r.t.Errorf("Run: %v", err)
		}
	})
	r.t.Cleanup(stop)
	synctest.Wait()
	return &testServer{t: r.t, server: s, keys: r.keys}, stop
}

// awaitTrafficFlush waits until the servers have written their decision counts to the store.
func awaitTrafficFlush() { time.Sleep(3 * time.Second) }

func (r *testServer) activityClient(key string) warifuv1connect.ActivityServiceClient {
	return warifuv1connect.NewActivityServiceClient(r.connectClient(key))
}

// sendClaims claims each event in one batch. The tests check the decisions through the counts.
func (r *testServer) sendClaims(key, consumer string, events ...string) {
	r.t.Helper()
	batch := &warifuv1.BatchClaimRequest{}
	for _, event := range events {
		batch.Items = append(batch.Items, &warifuv1.ClaimRequest{Consumer: consumer, EventId: event, AttemptId: uuid.New().String(), Record: succeeded("done")})
	}
	if _, err := r.client(key).BatchClaim(r.t.Context(), batch); err != nil {
		r.t.Fatal(err)
	}
}

func totalsText(totals []*warifuv1.DecisionCount) string {
	var parts []string
	for _, c := range totals {
		parts = append(parts, fmt.Sprint(c.GetDecision(), "=", c.GetCount()))
	}
	return strings.Join(parts, " ")
}

// trafficText returns the totals and the rows of a response, or the reason of an
// error. A question mark follows the name of an undeclared consumer.
func (r *testServer) trafficText(key string, m *warifuv1.GetTrafficRequest) string {
	r.t.Helper()
	res, err := r.activityClient(key).GetTraffic(r.t.Context(), m)
	if err != nil {
		return errorInfo(r.t, err).GetReason().String()
	}
	var sums []*warifuv1.DecisionCount
	for _, series := range res.GetSeries() {
		sum := &warifuv1.DecisionCount{Decision: series.GetDecision()}
		for _, n := range series.GetCounts() {
			sum.Count += n
		}
		if sums = append(sums, sum); len(series.GetCounts()) != int(res.GetSteps()) {
			r.t.Errorf("a series has %d counts, want %d", len(series.GetCounts()), res.GetSteps())
		}
	}
	text := totalsText(res.GetTotals())
	if totalsText(sums) != text {
		r.t.Errorf("the series add up to %s, but the totals are %s", totalsText(sums), text)
	}
	for _, c := range res.GetConsumers() {
		text += fmt.Sprintf("; %s%s %s", c.GetConsumer(), map[bool]string{false: "?"}[c.GetDeclared()], totalsText(c.GetTotals()))
	}
	for _, t := range res.GetTenants() {
		text += fmt.Sprintf("; tenant %s %s", t.GetTenant(), totalsText(t.GetTotals()))
	}
	return text
}

func TestTrafficCoversServersAndRestarts(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		// Each round has two grants and a duplicate for "orders", and a grant for the misspelled "ordres".
		for i := range 3 {
			other, stop := r.startAnotherServer()
			event := fmt.Sprint("e", i)
			other.sendClaims("shop", "orders", event, event+"b")
			r.sendClaims("shop", "orders", event)
			other.sendClaims("shop", "ordres", event)
			stop() // before its first periodic flush
			r.clock.Advance(time.Minute)
		}
		awaitTrafficFlush()
		reader, _ := r.startAnotherServer()
		const want = "granted=9 duplicate=3; orders granted=6 duplicate=3; ordres? granted=3"
		for _, span := range []time.Duration{3 * time.Minute, time.Hour, 24 * time.Hour, 7 * 24 * time.Hour, 30 * 24 * time.Hour} {
			if got := reader.trafficText("shop", &warifuv1.GetTrafficRequest{Range: durationpb.New(span)}); got != want {
				t.Errorf("range %v: %s, want %s", span, got, want)
			}
		}
		res, err := reader.activityClient("shop").GetTraffic(t.Context(), &warifuv1.GetTrafficRequest{})
		if err != nil {
			t.Fatal(err)
		}
		granted, start := res.GetSeries()[0].GetCounts(), r.clock.Now().Add(-time.Hour).Truncate(time.Minute)
		if !res.GetStartTime().AsTime().Equal(start) || res.GetStep().AsDuration() != time.Minute || !slices.Equal(granted[56:], []int64{0, 3, 3, 3, 0}) {
			t.Errorf("default range = %v, want an hour in one-minute steps, with 3 grants in each of three minutes", res)
		}
	})
}

func TestTrafficIsLimitedToTheKeysTenantAndPrefix(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		r.keys["tenants"] = r.platformKey("admin:tenant", "read")
		r.createTenant("acme", map[string][]string{"acme": {"claim", "read"}})
		key, err := r.tenantAdmin("platform").CreateKey(t.Context(), &warifuv1.CreateKeyRequest{
			Tenant: "acme", Scopes: []string{"claim", "read"}, ConsumerPrefix: "billing/", Change: changeAtVersion(0),
		})
		if err != nil {
			t.Fatal(err)
		}
		r.keys["billing"] = key.GetSecret()
		r.sendClaims("shop", "orders", "a")
		r.sendClaims("acme", "mail", "a", "b", "c")
		r.sendClaims("billing", "billing/eu", "a", "b")
		r.sendClaims("billing", "forbidden", "a") // outside the key's prefix, so it counts as failed, without a consumer
		awaitTrafficFlush()

		const (
			shop    = "granted=1; orders granted=1"
			billing = "granted=2; billing/eu? granted=2"
			acme    = "failed=1 granted=5; mail? granted=3; billing/eu? granted=2; ? failed=1"
			invalid = "REASON_INVALID_FIELD"
		)
		for _, c := range []struct{ key, tenant, consumer, want string }{
			{"shop", "", "", shop},
			{"read only", "shop", "", shop},
			{"shop", "", "mail", ""},
			{"shop", "acme", "", "REASON_NOT_FOUND"},
			{"shop", "missing", "", "REASON_NOT_FOUND"},
			{"shop", "", "not a name", invalid},
			{"claim only", "", "", "REASON_PERMISSION_DENIED"},
			{"other", "", "", ""},
			{"acme", "", "", acme},
			{"acme", "", "billing/eu", billing},
			{"billing", "", "", billing},
			{"billing", "", "mail", invalid},
			{"platform", "", "", "failed=1 granted=6; tenant acme failed=1 granted=5; tenant shop granted=1"},
			{"platform", "", "mail", invalid},
			{"platform", "acme", "", acme},
			{"platform", "missing", "", "REASON_NOT_FOUND"},
			{"tenants", "", "", invalid},
			{"tenants", "shop", "", shop},
		} {
			if got := r.trafficText(c.key, &warifuv1.GetTrafficRequest{Tenant: c.tenant, Consumer: c.consumer}); got != c.want {
				t.Errorf("key %q, tenant %q, consumer %q: %s, want %s", c.key, c.tenant, c.consumer, got, c.want)
			}
		}
		for _, span := range []time.Duration{-time.Hour, 0, 59 * time.Second, 30*24*time.Hour + time.Second} {
			if got := r.trafficText("shop", &warifuv1.GetTrafficRequest{Range: durationpb.New(span)}); got != invalid {
				t.Errorf("range %v: %s, want REASON_INVALID_FIELD", span, got)
			}
		}
		for _, key := range []string{"shop", "tenants"} {
			_, err := r.activityClient(key).ListMonthlyUsage(t.Context(), &warifuv1.ListMonthlyUsageRequest{})
			mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
			_, err = r.activityClient(key).GetInstallationStatus(t.Context(), &warifuv1.GetInstallationStatusRequest{})
			mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
		}
	})
}

func TestDeletedTenantsTrafficRemainsWithoutItsName(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		acme := r.createTenant("acme", map[string][]string{"acme": {"claim"}})
		r.sendClaims("acme", "mail", "a", "b")
		if _, err := r.platformAdmin("platform").DeleteTenant(t.Context(), &warifuv1.DeleteTenantRequest{Name: "acme", ExpectedId: acme.GetId(), Change: changeAtVersion(1)}); err != nil {
			t.Fatal(err)
		}
		awaitTrafficFlush()
		if got, want := r.trafficText("platform", &warifuv1.GetTrafficRequest{}), "granted=2; tenant  granted=2"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

func TestMonthlyUsageListsEveryTenantForTheRequestedMonth(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		for i := range 100 {
			r.createTenant(fmt.Sprintf("idle-%03d", i), nil)
		}
		first := r.clock.Now().UTC().Format("2006-01")
		r.sendClaims("shop", "orders", "a", "b")
		r.sendClaims("other", "mail", "a")
		r.clock.Advance(32 * 24 * time.Hour)
		r.sendClaims("shop", "mail", "c")
		awaitTrafficFlush()

		api, token := r.activityClient("platform"), ""
		for month, want := range map[string]string{first: "other granted=1;shop granted=2;", "": "shop granted=1;", "1999-12": ""} {
			var names []string
			got := ""
			for m := (&warifuv1.ListMonthlyUsageRequest{Month: month}); ; token = m.GetPageToken() {
				res, err := api.ListMonthlyUsage(t.Context(), m)
				if err != nil {
					t.Fatal(err)
				}
				for _, row := range res.GetTenants() {
					if names = append(names, row.GetTenant()); len(row.GetTotals()) > 0 {
						got += row.GetTenant() + " " + totalsText(row.GetTotals()) + ";"
					}
				}
				if m.PageToken = res.GetNextPageToken(); m.GetPageToken() == "" {
					break
				}
			}
			if got != want || len(names) != 103 || !slices.IsSorted(names) { // 100 idle and 3 configured
				t.Errorf("month %q: %s, want %s; tenants %v, want all 103 sorted", month, got, want, names)
			}
		}
		for _, m := range []*warifuv1.ListMonthlyUsageRequest{{Month: "2026-13"}, {Month: "2026-3"}, {PageToken: "x"}, {Month: "2000-01", PageToken: token}} {
			_, err := api.ListMonthlyUsage(t.Context(), m)
			mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
		}
	})
}

// mustAlert requires exactly these kinds of alert, in this order.
func (r *testServer) mustAlert(want ...warifuv1.AlertKind) *warifuv1.GetInstallationStatusResponse {
	r.t.Helper()
	res, err := r.activityClient("platform").GetInstallationStatus(r.t.Context(), &warifuv1.GetInstallationStatusRequest{})
	if err != nil {
		r.t.Fatal(err)
	}
	var got []warifuv1.AlertKind
	for _, a := range res.GetAlerts() {
		got = append(got, a.GetKind())
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("alerts %v, want %v", res.GetAlerts(), want)
	}
	return res
}

func TestStatusAlertsOnAFullHungOrClockSuspectStore(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		const unavailable, clock = warifuv1.AlertKind_ALERT_KIND_STORE_UNAVAILABLE, warifuv1.AlertKind_ALERT_KIND_CLOCK_SUSPECT
		r.sendClaims("shop", "orders", "a", "b")
		if s := r.mustAlert().GetStore(); !s.GetReady() || s.GetEngine() != "model" || s.GetRecords() != 2 || s.DiskBytes != nil {
			t.Errorf("healthy store = %v, want ready with its engine and 2 records", s)
		}
		r.store.full.Store(true)
		r.mustAlert(unavailable)
		r.store.full.Store(false)
		r.store.suspect.Store(true)
		r.mustAlert(clock)
		r.store.hung.Store(true)
		if s := r.mustAlert(unavailable, clock).GetStore(); s.GetReady() || s.GetEngine() != "model" || s.Records != nil {
			t.Errorf("hung store = %v, want not ready, with its engine but no record count", s)
		}
		r.store.hung.Store(false)
		r.store.suspect.Store(false)
		r.mustAlert()
	})
}

func TestStatusAlertsOnARestoreUntilItIsAccepted(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		mark, err := r.platformAdmin("platform").MarkRestored(t.Context(), &warifuv1.MarkRestoredRequest{Change: changeAtVersion(0)})
		if err != nil {
			t.Fatal(err)
		}
		if a := r.mustAlert(warifuv1.AlertKind_ALERT_KIND_RESTORE).GetAlerts()[0]; !a.GetTime().AsTime().Equal(mark.GetRestore().GetAt().AsTime()) {
			t.Errorf("alert = %v, want the time of the mark %v", a, mark)
		}
		if _, err := r.platformAdmin("platform").AcceptRestore(t.Context(), &warifuv1.AcceptRestoreRequest{Change: changeAtVersion(mark.GetRestore().GetVersion())}); err != nil {
			t.Fatal(err)
		}
		r.mustAlert()
	})
}

func TestStatusAlertsOnAFailoverUntilItsFindingIsResolved(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		put := func(f registry.Finding) {
			if _, err := r.registryStore.Apply(t.Context(), registry.Change{ID: registry.ID(uuid.New()), Findings: []registry.Write[registry.Finding]{registry.Put(f)}}); err != nil {
				t.Fatal(err)
			}
		}
		lost := registry.Finding{ID: registry.ID(uuid.New()), Kind: "history_lost", State: registry.FindingOpen}
		put(lost)
		r.mustAlert(warifuv1.AlertKind_ALERT_KIND_FAILOVER)

		acme := claim.TenantID(r.createTenant("acme", nil).GetId())
		r.clock.Advance(time.Second)
		for range registry.PageMax { // newer findings push it to the second page
			put(registry.Finding{ID: registry.ID(uuid.New()), Tenant: acme, Kind: "reconcile.ran_twice", State: registry.FindingOpen})
		}
		r.mustAlert(warifuv1.AlertKind_ALERT_KIND_FAILOVER)

		lost.Version, lost.State = 1, registry.FindingResolved
		put(lost)
		r.clock.Advance(time.Minute)
		r.mustAlert()
	})
}

// A server fails open when it lets a claim run without deduplication during an outage. Other servers
// show the alert for an hour. That server shows it until it has reconciled its journal of such runs.
func TestStatusAlertsAfterAServerFailsOpen(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		t := r.t
		const failOpen = warifuv1.AlertKind_ALERT_KIND_FAIL_OPEN
		other, _ := r.startAnotherServer()
		r.injectFaults(failEveryCall(storage.ErrUnavailable))
		r.sendClaims("shop", "orders", "a")
		if _, err := r.client("shop").Claim(t.Context(), openRequest("b", attemptA)); err != nil {
			t.Fatal(err)
		}
		r.injectFaults(nil)
		r.mustAlert(failOpen) // from the journal
		other.mustAlert()

		awaitTrafficFlush()
		other.mustAlert(failOpen)
		if got, want := other.trafficText("shop", &warifuv1.GetTrafficRequest{}), "failed=1 unprotected=1; open unprotected=1; orders failed=1"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		r.clock.Advance(time.Hour + time.Minute)
		other.mustAlert()
		r.mustAlert(failOpen) // the journal is still not reconciled
	})
}

func TestStatusAlertsAfterAClientReportsAnUnprotectedRun(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		other, _ := r.startAnotherServer()
		r.reconcile("shop", unprotectedRun("e", attemptA))
		awaitTrafficFlush()
		other.mustAlert(warifuv1.AlertKind_ALERT_KIND_FAIL_OPEN)
		if got := other.trafficText("platform", &warifuv1.GetTrafficRequest{}); got != "" {
			r.t.Errorf("a reconciled run counts as a claim: %s", got)
		}
	})
}
