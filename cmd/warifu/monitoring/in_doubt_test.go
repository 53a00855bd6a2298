package monitoring

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Under the HOLD policy, a claim whose lease expires is in doubt until an operator acts. A Prometheus
// alert and a finding (a problem record for operators) both report such claims. m.await waits until a
// PromQL expression has a result. The rules and waits run speedUp times faster than in production.

// doubtOnTwoServers is an alert scenario. The servers keep reporting the last count while the
// database is down, and a separate alert shows that the count is stale.
func doubtOnTwoServers(t *testing.T, alerts []string) {
	t.Helper()
	s := newPostgresInstallation(t)
	a, b := s.serve(shortTimeouts...), s.serve(shortTimeouts...)
	checkInDoubtAlertSurvivesRestart(t, alerts[0], []*server{a, b}, func(m *monitor) {
		noError(t, s.database.Stop())
		m.await(firing("WarifuInDoubtUncounted"))
		m.await("count(warifu_in_doubt_claims == 37) == 2")
		noError(t, s.database.Start())
		m.await("absent(" + firing("WarifuInDoubtUncounted") + ")")
		b.awaitReady()
	})
}

// doubtOnEmbeddedStore is an alert scenario. The alert keeps firing although no counter changes.
func doubtOnEmbeddedStore(t *testing.T, alerts []string) {
	t.Helper()
	checkInDoubtAlertSurvivesRestart(t, alerts[0], []*server{newEmbeddedInstallation(t).serve()}, func(m *monitor) {
		noError(t, backoff.Sleep(t.Context(), scaled(17*time.Minute))) // longer than any range over a counter
		m.await("warifu_in_doubt_oldest_seconds > 17 * 60 / " + strconv.Itoa(speedUp()))
	})
}

// checkInDoubtAlertSurvivesRestart puts 37 claims in doubt, kills and restarts every server, calls
// meanwhile, and resolves the claims. The alert must fire once, and without a gap.
func checkInDoubtAlertSurvivesRestart(t *testing.T, alert string, servers []*server, meanwhile func(*monitor)) {
	t.Helper()
	s := servers[0].installation
	s.cliWithReason("consumers", "put", "payments", "--tenant", "shop", "--on-lease-loss", "HOLD")
	m := startMonitor(t, servers)
	allReport := func(claims int) {
		m.await(fmt.Sprintf("count(warifu_in_doubt_claims == %d) == %d", claims, len(servers)))
	}
	findings := func(state string) string {
		out, _ := s.cli("findings", "list", "--kind", "in_doubt", "--state", state)
		return out
	}
	allReport(0)
	m.checkFireAndClear([]string{alert}, func() {
		client := servers[len(servers)-1].client() // that server has made the change, so it knows the policy
		for i := range 37 {
			must[warifu.Claim](t)(client.Claim(t.Context(), warifu.Event{Consumer: "payments", ID: strconv.Itoa(i)}, warifu.WithLease(time.Second)))
		}
		allReport(37)
	}, func() {
		for _, v := range servers {
			v.Kill()
		}
		m.await("absent(warifu_in_doubt_claims) and absent(warifu:in_doubt_claims:max)")
		for _, v := range servers {
			v.start()
		}
		allReport(37)
		meanwhile(m)
		poll.Eventually(t, "the finding counts the claims", func() bool { return strings.Contains(findings("OPEN"), "37 in doubt") })
		if !m.Firing(alert) {
			t.Error("the alert cleared while the claims are still in doubt")
		}
		s.cliAs(s.createKey("read,resolve"), "claims", "retry-all", "payments", "--states", "IN_DOUBT", "--reason", "test", "--yes")
	})
	allReport(0)
	m.await("max(warifu_in_doubt_oldest_seconds) == 0")
	poll.Eventually(t, "the finding closes", func() bool { return strings.Contains(findings("RESOLVED"), "payments") })
	// An alert that cleared and fired again would have a second start time.
	if restarts := m.Query(fmt.Sprintf("changes(ALERTS_FOR_STATE{alertname=%q}[1d])", alert)); len(restarts) != 1 || restarts[0] != 0 {
		t.Errorf("want one alert that never restarted, got the restarts %v", restarts)
	}
}
